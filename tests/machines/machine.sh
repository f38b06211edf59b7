# shellcheck shell=bash disable=SC2154 # hack/machines sets the variables.
# Sourced by hack/machines: the machines and their LAN. It knows nothing about Kubernetes.

number() {
  case $1 in
    admin) echo 254 ;;
    [a-e]) echo $(($(printf %d "'$1") - 96)) ;;
    *) fail "there is no machine \"$1\": name admin, or one of a to e" ;;
  esac
}
all_machines() { [ ! -d "$disks" ] || ls "$disks"; }
has_cgroups_v2() { [ -e /sys/fs/cgroup/cgroup.controllers ]; }

# Repeats a command until it succeeds: within SECONDS COMMAND...
within() {
  local end=$((SECONDS + $1)) said
  until said=$("${@:2}" 2>&1); do
    [ $SECONDS -lt $end ] || fail "not within $1 s: ${*:2}: $said"
    sleep 1
  done
}

# The host's id of a machine's first process.
init_of() {
  local parent
  parent=$(cat "$run/$1.pid" 2>/dev/null) && grep -qszxF "$disks/$1" "/proc/$parent/cmdline" && pgrep -P "$parent"
}
is_off() { ! init_of "$1" >/dev/null; }
# Until its first process has become systemd, a machine may still have the host's files.
has_booted() { grep -qsx systemd "/proc/$(init_of "$1")/comm"; }

at() (
  has_booted "$1" || fail "$1 of the site $site does not run: boot it. $(cat "$run/$1.log" 2>/dev/null)"
  if has_cgroups_v2; then group=$(cat "$run/$1.cgroups")/init.scope; else group=$(grep -E '^/sys/fs/cgroup/cpu[,/]' "$run/$1.cgroups"); fi
  echo $BASHPID >"$group/cgroup.procs"
  exec nsenter --target "$(init_of "$1")" --mount --uts --ipc --net --pid --cgroup --root \
    env -i --chdir=/share HOME=/root USER=root NO_COLOR=1 PATH=/usr/local/bin:/usr/sbin:/usr/bin bash -e -o pipefail -c "${*:2}"
)

# Gives a machine a new network stack, with the MAC address that it always has.
plug() {
  local own other
  own=$(number "$1")
  if [ ! -e "/run/netns/$prefix-lan" ]; then
    ip netns add "$prefix-lan"
    ip -n "$prefix-lan" link add br0 up type bridge mcast_snooping 0
    ip netns exec "$prefix-lan" sysctl -qew net.bridge.bridge-nf-call-{ip,ip6,arp}tables=0
  fi
  ip netns add "$prefix-$1"
  ip -n "$prefix-lan" link add "to-$1" up master br0 type veth peer name eth0 address "$(printf 02:00:00:00:00:%02x "$own")" netns "$prefix-$1"
  # minikube looks for a cloud's metadata server, and would wait for it.
  printf '%s\n' 'link set '{lo,eth0}' up' "addr add 192.0.2.$own/24 dev eth0" 'route add unreachable 169.254.0.0/16' | ip -n "$prefix-$1" -batch -
  if [ "$1" = admin ]; then return; fi
  ip netns exec "$prefix-$1" sysctl -qw net.ipv4.ip_forward=1
  ip -n "$prefix-$1" route add default via 192.0.2.254
  for other in 1 2 3 4 5; do
    [ $other = "$own" ] || ip -n "$prefix-$1" route add "10.244.$((other - 1)).0/24" via 192.0.2.$other
  done
}

# Makes the cgroups of a machine, and prints them. With v1 they lie below the caller's. With v2, a cgroup that has processes passes
# no controller on, so the machine's lies below the root.
new_cgroups() {
  local kind path group file
  if has_cgroups_v2; then
    for kind in cpu cpuset io memory pids; do
      grep -qw $kind /sys/fs/cgroup/cgroup.controllers || continue
      echo +$kind >/sys/fs/cgroup/cgroup.subtree_control || fail "cannot enable the controller $kind in /sys/fs/cgroup: run this outside a container"
    done
    mkdir -p "/sys/fs/cgroup/$prefix-$1"
    echo "/sys/fs/cgroup/$prefix-$1"
    return
  fi
  while IFS=: read -r _ kind path; do
    kind=${kind#name=}
    group=/sys/fs/cgroup/${kind:-unified}${path%/}/$prefix-$1
    [ -d "${group%/*}" ] || continue
    mkdir -p "$group"
    for file in cpuset.{cpus,mems}; do [ ! -e "$group/$file" ] || cat "$group/../$file" >"$group/$file"; done
    # By default, a whole machine would weigh as much as one thread of a compiler.
    [ ! -e "$group/cpu.shares" ] || echo 3072 >"$group/cpu.shares"
    echo "$group"
  done </proc/self/cgroup
}

boot() {
  local machine
  for machine in "$@"; do
    is_off "$machine" || fail "$machine runs already"
    power_off "$machine"
    plug "$machine"
    mkdir -p "$disks/$machine"/{upper,work,root,containerd,kubelet} "$run" "$share"
    ln -sfn /checkout/deploy "$share/deploy"
    new_cgroups "$machine" >"$run/$machine.cgroups"
    (
      echo $BASHPID >"$run/$machine.pid"
      # Only the child enters the cgroups. With v2, a parent that systemd cannot see or move would keep the controllers from pods.
      # shellcheck disable=SC2016
      exec setsid nsenter --net="/run/netns/$prefix-$machine" unshare --mount --pid --uts --ipc --fork --kill-child \
        sh -ec 'while read -r group; do echo $$ >"$group/cgroup.procs"; done <"$0"; exec unshare --cgroup "$@"' "$run/$machine.cgroups" \
        tests/machines/first-process "$disks/$machine" "$built" "$PWD"
    ) >"$run/$machine.log" 2>&1 </dev/null &
    disown
  done
  for machine in "$@"; do
    within 90 at "$machine" systemctl is-active multi-user.target
    [ "$machine" = admin ] || continue
    at admin 'systemd-run -q dnsmasq -k --no-resolv --local=/#/; systemd-run -q docker-registry serve /etc/registry.yaml'
    within 60 at admin "curl -sS $registry"
  done
}

power_off() {
  local machine init group
  for machine in "$@"; do
    number "$machine" >/dev/null
    # The cable goes first, so that no peer sees connections end.
    ip -n "$prefix-lan" link set "to-$machine" nomaster 2>/dev/null || true
    if init=$(init_of "$machine"); then kill -KILL "$init"; fi
  done
  for machine in "$@"; do
    within 180 is_off "$machine"
    ip -n "$prefix-lan" link del "to-$machine" 2>/dev/null || true
    [ ! -e "/run/netns/$prefix-$machine" ] || ip netns del "$prefix-$machine"
    [ -e "$run/$machine.cgroups" ] || continue
    while read -r group; do [ ! -d "$group" ] || within 30 find "$group" -type d -delete; done <"$run/$machine.cgroups"
  done
}

remove() {
  # shellcheck disable=SC2046
  power_off $(all_machines)
  [ ! -e "/run/netns/$prefix-lan" ] || ip netns del "$prefix-lan"
  rm -rf --one-file-system "$home"
}
