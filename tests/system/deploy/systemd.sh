# Becomes systemd, as the first process of a machine. Its processes are in a group of their own, which has that name.
set -e
groups=/sys/fs/cgroup
mount -t tmpfs -o mode=755 run /run
mount -t sysfs -o ro sys /sys
mount -t cgroup2 groups $groups
mkdir -p "$groups/$1"
echo $$ >"$groups/$1/cgroup.procs"
umount $groups
exec unshare --cgroup sh -ec "
    mount -t cgroup2 groups $groups
    mount --make-rshared /
    export container=test SYSTEMD_UNIT_PATH=/etc/systemd/system
    exec /lib/systemd/systemd --system --unit=machine.target"
