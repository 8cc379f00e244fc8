#!/bin/sh
# Usage: boot-podman.sh STORE, as the first process of new namespaces.
# Serves Docker's API from a Podman that knows none of the host's containers, and keeps its images
# in the directory STORE. All containers, mounts and firewall rules end with this process.
set -eu
test $$ = 1

# The resolver's settings may be a link into /run.
resolver=$(realpath /etc/resolv.conf)
settings=$(cat "$resolver")
for path in /run /dev/shm /var/lib; do mount -t tmpfs -o mode=755 tmpfs $path; done
test -e "$resolver" || echo "$settings" | install -D /dev/stdin "$resolver"
# crun refuses a mix of both versions of control groups.
if mountpoint -q /sys/fs/cgroup/unified; then umount /sys/fs/cgroup/unified; fi
ip link set lo up

mkdir -p "$1" /var/lib/containers
mount --bind "$1" /var/lib/containers
mount -t tmpfs tmpfs /etc/containers
cd /etc/containers
echo '{ "default": [{ "type": "insecureAcceptAnything" }] }' > policy.json
echo 'unqualified-search-registries = ["docker.io"]' > registries.conf
cat > storage.conf <<END
[storage]
driver = "overlay"
graphroot = "/var/lib/containers/storage"
runroot = "/run/containers/storage"
END
cat > containers.conf <<END
[containers]
cgroups = "disabled"
default_ulimits = ["nofile=16384:16384", "nproc=4096:4096"]
log_driver = "k8s-file"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "crun"
[network]
network_backend = "netavark"
END

# The shell stays, because the first process must reap orphans. Clients get their errors through the
# API, and the log would only repeat that systemd is missing.
podman --log-level=fatal system service --time=0 unix:///run/podman.sock &
trap exit TERM
wait
