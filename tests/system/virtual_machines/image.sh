# Builds the initramfs and an empty drive for each guest, in the current directory.
# image.sh PROGRAM MODULES INIT NAME...
set -eu
program=$1 modules=$2 init=$3
shift 3
drivers=root/lib/modules/${modules##*/}
mkdir -p root/bin "$drivers"
cp "$program" root/bin/statekeeper
cp "$(command -v busybox)" root/bin/busybox
install -m 755 "$init" root/init
for library in $(ldd root/bin/* | grep -o '[[:space:]]/[^ ]*' | sort -u); do
    install -D "$library" "root$library"
done
find "$modules" \( -name 'virtio*.ko*' -o -name '*failover.ko*' \) -exec cp {} "$drivers" \;
(cd root && find . | busybox cpio -o -H newc -R 0:0) >initramfs

# qemu keeps the mapping of a new qcow2 cluster in its own memory until the guest flushes the drive.
# A cluster is as large as a block here. So a kill loses the first write to a block unless it was
# flushed, as a drive's volatile cache would.
for name in "$@"; do
    mke2fs -q -t ext4 -b 4096 -E lazy_itable_init=0,lazy_journal_init=0 "$name.raw" 512M
    qemu-img convert -f raw -O qcow2 -o cluster_size=4096 "$name.raw" "$name.qcow2"
    rm "$name.raw"
done
