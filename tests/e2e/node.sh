#!/bin/bash
# The first process of a node. Its root is the host's, read-only. tests/src/plane/machines.rs gives it the variables.
set -euo pipefail
export PATH=/usr/sbin:/usr/bin:/sbin:/bin TMPDIR=/run/tmp
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t cgroup2 cgroup /sys/fs/cgroup
mkdir -p /dev/pts /dev/shm
ln -s /proc/self/fd /dev/fd
mount -t devpts -o ptmxmode=666 pts /dev/pts
for own in /dev/shm /run /var/log; do mount -t tmpfs own $own; done
mount -t tmpfs -o size=3G own /var/lib
mkdir $TMPDIR
for shared in /etc /opt /usr/lib; do
  mkdir -p /run/overlay$shared/{upper,work}
  mount -t overlay -o lowerdir=$shared,upperdir=/run/overlay$shared/upper,workdir=/run/overlay$shared/work own $shared
done
mount -t hostfs -o "rw,$FOLDER" host "$FOLDER"
# The kubelet refuses a processor without a clock speed.
{ cat /proc/cpuinfo; printf 'cpu MHz\t\t: 2000.000\n'; } >/run/cpuinfo
mount --bind /run/cpuinfo /proc/cpuinfo
mount --make-rshared /

hostname "$NAME"
ip -batch - <<END
link set lo up
link set vec0 name eth0 address $MAC
link set eth0 up
addr add $ADDRESS/$PREFIX dev eth0
route add default via $ROUTER
END
rm -rf /etc/resolv.conf /etc/cni /opt/cni
echo "nameserver $ROUTER" >/etc/resolv.conf
# What kubeadm asks of a node.
echo 1 >/proc/sys/net/ipv4/ip_forward
mkdir -p /etc/cni/net.d /opt/cni/bin /usr/lib/modules
cp /usr/lib/cni/{bridge,host-local,loopback,portmap,bandwidth} /opt/cni/bin

containerd --config "$FOLDER/containerd.toml" >"$FOLDER/containerd.log" 2>&1 &
until [ -S /run/containerd.sock ]; do sleep 0.2; done
IFS=: read -ra folders <<<"$IMAGES"
for folder in "${folders[@]}"; do
  for archive in "$folder"/*; do ctr --address /run/containerd.sock --namespace k8s.io images import "$archive"; done
done
"$KUBELET" --kubeconfig="$KUBECONFIG" --config="$FOLDER/kubelet.yaml" --node-ip="$ADDRESS" \
  --cluster-dns=10.96.0.10 --cluster-domain=cluster.local >"$FOLDER/kubelet.log" 2>&1 &
wait
