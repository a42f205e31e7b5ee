# Makes a directory the root of a simulated machine, and execs the machine's first process.
# machine.sh DIRECTORY NAME PROGRAM LOGS COMMAND...
set -e
folder=$1 name=$2 program=$3 logs=$4
shift 4
mount --make-rprivate /
mount --bind "$folder" "$folder"
cd "$folder"
mkdir -p dev old proc run sys tmp usr var/log
mount --rbind /usr usr
mount -t tmpfs -o mode=755 local usr/local
mkdir usr/local/bin
touch usr/local/bin/statekeeper
mount --bind "$program" usr/local/bin/statekeeper
for link in bin sbin lib lib64; do ln -sfn "usr/$link" "$link"; done
mount --rbind /dev dev
mount --bind "$logs" var/log
mount -t tmpfs tmp tmp
# A volume that several machines share. The file names its directory, then its mount point.
if [ -f volume ]; then
    { read -r volume && read -r place; } <volume
    mkdir -p "./$place"
    mount --bind "$volume" "./$place"
fi
mount -t proc proc proc
# Kernel settings are shared by all machines, so they are read-only here.
mount --bind proc/sys proc/sys
mount -o remount,bind,ro proc/sys
hostname "$name"
pivot_root . old
umount -l /old
cd /
exec "$@" </dev/null
