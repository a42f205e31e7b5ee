# Execs systemd as the first process of a machine, in a cgroup of its own that the argument names.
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
