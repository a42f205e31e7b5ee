#!/bin/sh
# Takes the arguments of the binary, and execs a virtual machine that runs the binary with them. The
# node's shell is on standard input and output. Its log and the kernel's go to standard error.
set -eu
cd "$DIRECTORY"
name=${1%@*} address=${1#*@}
# A guest on a busy host calibrates its TSC wrongly, so it is given the host's frequency. If that is
# wrong, too, the guest's kernel notices and takes its time from the HPET, which is slower.
khz=$(awk '/^cpu MHz/ { printf "%d", $4 * 1000; exit }' /proc/cpuinfo)
exec qemu-system-x86_64 -accel tcg -m 512 -nodefaults -no-user-config -display none -no-reboot \
    -kernel "$KERNEL" -initrd initramfs -append "console=ttyS0 quiet mitigations=off tsc_early_khz=$khz panic=-1 -- $*" \
    -chardev file,id=log,path=/dev/stderr,append=on -serial chardev:log \
    -chardev stdio,id=shell,signal=off -device virtio-serial-pci -device virtserialport,chardev=shell,nr=1 \
    -drive "file=$name.qcow2,format=qcow2,if=virtio,cache=writeback" \
    -netdev "dgram,id=net,local.type=unix,local.path=$DIRECTORY/$name.net,remote.type=unix,remote.path=$DIRECTORY/hub.net" \
    -device "virtio-net-pci,netdev=net,romfile=,mac=52:54:00:00:00:0${address##*.}" \
    -device virtio-rng-pci
