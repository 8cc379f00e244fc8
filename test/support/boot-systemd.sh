#!/bin/sh
# Usage: boot-systemd.sh REPOSITORY NODE, as the first process of new namespaces.
# Boots a systemd that knows none of the host's units, and writes only to private mounts.
set -eu
test $$ = 1

mount -t tmpfs -o mode=755 tmpfs /run
mkdir /run/scratch /run/repository /run/etc /run/work /run/dev
touch /run/node
mount --bind . /run/scratch
mount --bind -o ro "$1" /run/repository
mount --bind -o ro "$2" /run/node
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty /dev/ptmx /run/dev

mount -t overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/work overlay /etc
for path in /dev /tmp /var /usr/local/bin /etc/systemd/system; do
  mount -t tmpfs -o mode=755 tmpfs $path
done
mkdir /var/tmp /var/lib
cp -a /run/dev/. /dev
mount --bind -o ro /proc/sys /proc/sys
mount -t sysfs -o ro sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup

echo n1 > /etc/hostname
echo '127.0.0.1 localhost n1' > /etc/hosts
ln -s /run/node /usr/local/bin/node
ln -s /run/repository/packages/cordillera/cordillera.js /usr/local/bin/cordillera

cd /etc/systemd/system
for target in sysinit basic multi-user; do echo '[Unit]' > $target.target; done
mkdir service.d
printf '[Service]\nStandardOutput=append:/run/scratch/services.log\n' > service.d/output.conf
exec env -i container=test SYSTEMD_UNIT_PATH="$PWD" SYSTEMD_GENERATOR_PATH=/nonexistent \
  setpriv --bounding-set=-sys_module,-sys_time,-sys_boot /lib/systemd/systemd --unit=multi-user.target
