#!/bin/busybox sh
# The first process of a guest. It gets the arguments of the binary from the kernel's command line.
# The guest ends when its node exits.
set -eu
export PATH=/bin HOME=/home NO_COLOR=1
/bin/busybox --install -s /bin
mkdir -p /dev /proc /sys /home /volume
mount -t devtmpfs dev /dev
mount -t proc proc /proc
mount -t sysfs sys /sys
depmod
modprobe -a virtio_pci virtio_blk virtio_console virtio-rng virtio_net
until [ -e /dev/vda ] && shell=$(ls /dev/vport*p1 2>/dev/null); do
    sleep 0.1
done

hostname "${1%@*}"
ip link set lo up
ip address add "${1#*@}/24" dev eth0
ip link set eth0 up
mount -t ext4 /dev/vda /volume
(umask 077 && echo 5f1c0b7e9a3d48c2b6e07d91a4f3c8255f1c0b7e9a3d48c2b6e07d91a4f3c825 >/home/.statekeeper.cookie)

# A port can be opened only once.
exec 3<>"$shell"
statekeeper "$@" <&3 >&3 3>&-
