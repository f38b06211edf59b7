# shellcheck shell=bash
# Sourced by the scripts that build or pack ferrolb for a processor. They call it as Debian and images do: amd64 or arm64.

# processor NAME prints that name, also for the one that `uname -m` gives.
processor() {
  case $1 in
    amd64 | x86_64) echo amd64 ;;
    arm64 | aarch64) echo arm64 ;;
    *) echo "ferrolb is built for amd64 and for arm64, but not for $1" >&2; return 1 ;;
  esac
}

# processor_of PROGRAM: bytes 18 and 19 of an ELF file name its processor.
processor_of() {
  case $(od -An -tu2 -j18 -N2 "$1" | tr -d ' ') in
    62) echo amd64 ;;
    183) echo arm64 ;;
    *) echo "$1 is a program neither for amd64 nor for arm64" >&2; return 1 ;;
  esac
}

# machine PROCESSOR prints what Linux, compilers, QEMU and rpm call it.
machine() { case $1 in amd64) echo x86_64 ;; arm64) echo aarch64 ;; esac; }
is_native() { [ "$(machine "$1")" = "$(uname -m)" ]; }

# has_std TARGET [OPTION...]: whether rustc finds a standard library for this target, and one that this very compiler has built.
has_std() { rustc --target "$@" --crate-type lib --emit metadata=- - </dev/null >/dev/null 2>&1; }
