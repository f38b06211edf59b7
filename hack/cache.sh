# shellcheck shell=bash
# Sourced by the scripts that build or download programs of others. Each is made once for all checkouts, in FERROLB_CACHE or else in
# ~/.cache/ferrolb. That folder may be deleted at any time between two runs.
cache=${FERROLB_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ferrolb}

# entry RECIPE [INPUT...] prints the folder for what these give. An input is a function, a file or a word.
entry() {
  local input
  printf '%s/%s-' "$cache" "${1#make_}"
  for input in "$@" "$(uname -m)"; do
    declare -f -- "$input" || { [ -f "$input" ] && cat "$input"; } || echo "$input"
  done | sha256sum | cut -c 1-16
}

is_cached() { [ -e "$(entry "$@")/complete" ]; }

# cached FOLDER MESSAGE RECIPE [INPUT...] links what a recipe makes into a folder. The recipe is a function. Unless the cache has its
# result, it is called with two empty folders: one for the result, and one for its work, which is removed afterwards.
#
# Never call this as a condition: bash would then ignore the errors of the recipe.
cached() {
  local folder lock
  folder=$(entry "${@:3}")
  mkdir -p "$cache" "$1"
  exec {lock}>"$folder.lock"
  flock "$lock"
  if [ ! -e "$folder/complete" ]; then
    echo "   $2"
    # What was made from other inputs and has not been used for a month.
    find "$cache" -maxdepth 1 -name "${3#make_}-????????????????" -mtime +30 -exec rm -rf {} {}.lock \;
    rm -rf "$folder"
    mkdir -p "$folder/result" "$folder/work"
    ("$3" "$folder/result" "$folder/work") >"$folder/log" 2>&1 {lock}>&- &
    wait $! || { tail -n 30 "$folder/log" >&2 && echo "This failed: $2. Its log is $folder/log" >&2; exit 1; }
    rm -rf "$folder/work"
    touch "$folder/complete"
  fi
  touch "$folder"
  exec {lock}>&-
  local made link
  for made in "$folder"/result/*; do
    link=$1/${made##*/}
    if [ "$(readlink "$link")" != "$made" ]; then rm -rf "$link" && ln -sfn "$made" "$link"; fi
  done
}

# conda FOLDER PACKAGE... installs packages of conda-forge there.
conda() { micromamba create --yes --quiet --prefix "$1" --override-channels --channel conda-forge "${@:2}"; }
have() { command -v "$1" >/dev/null 2>&1 || [ -x "/usr/sbin/$1" ] || [ -x "/sbin/$1" ]; }
