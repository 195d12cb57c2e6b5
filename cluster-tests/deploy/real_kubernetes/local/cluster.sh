#!/usr/bin/env bash
# Runs a command against a temporary Kubernetes cluster of three machines, built from packages. It needs no registry and no
# Docker engine. The cluster and the command share network, mount and PID namespaces that have no route out, and the cluster
# ends with the command.
#
# usage: cluster.sh COMMAND...
#
# The command gets KUBECONFIG, reaches pods and Services directly, and can call control.sh.
#
#   TROUPEMQ_LOCAL_PACKAGES   where the programs are kept between runs (default .cache/kubernetes)
#   TROUPEMQ_LOCAL_LOGS       where the logs go (default target/kubernetes-logs)
#   MAX_UNAVAILABLE           `true` turns on the feature gate MaxUnavailableStatefulSet
#
# Exits with the command's status, or with 77 if this host cannot run the cluster.
set -euo pipefail

here=$(dirname "$(readlink -f "$0")")
repository=$(readlink -f "$here/../../../..")
# The kubelet also insists on the systemd hierarchy.
hierarchies=(blkio cpu cpuacct cpuset devices freezer memory pids name=systemd)

unsupported() {
  echo "cluster.sh: cannot start a local cluster: $*" >&2
  exit 77
}

if [ $# = 0 ]; then
  echo "usage: cluster.sh COMMAND..." >&2
  exit 2
fi
[ "$(id -u)" = 0 ] || unsupported "it needs root"
for program in ip:iproute2 nft:nftables openssl:openssl unshare:util-linux nsenter:util-linux strip:binutils; do
  PATH=$PATH:/usr/sbin:/sbin command -v "${program%:*}" >/dev/null || unsupported "install the package ${program#*:}"
done

# Each hierarchy gets a cgroup below the caller's, so the caller's limits apply to the pods.
cgroups=()
for hierarchy in "${hierarchies[@]}"; do
  own=$(sed -n "s/^[0-9]*:$hierarchy://p" /proc/self/cgroup)
  [ -n "$own" ] || unsupported "it needs cgroup v1, with a separate hierarchy for $hierarchy"
  cgroups+=("/sys/fs/cgroup/${hierarchy#name=}${own%/}/troupemq-kubernetes-$$")
done

TROUPEMQ_LOCAL_PACKAGES=$(readlink -m "${TROUPEMQ_LOCAL_PACKAGES:-$repository/.cache/kubernetes}")
TROUPEMQ_LOCAL_LOGS=$(readlink -m "${TROUPEMQ_LOCAL_LOGS:-$repository/target/kubernetes-logs}")
"$here/packages.sh" "$TROUPEMQ_LOCAL_PACKAGES"
mkdir -p "$TROUPEMQ_LOCAL_LOGS"
rm -f "$TROUPEMQ_LOCAL_LOGS"/*.log
TROUPEMQ_LOCAL_STATE=$(mktemp -d -t troupemq-kubernetes.XXXXXX)
export TROUPEMQ_LOCAL_STATE TROUPEMQ_LOCAL_PACKAGES TROUPEMQ_LOCAL_LOGS
printf '%s\n' "${hierarchies[@]}" >"$TROUPEMQ_LOCAL_STATE/hierarchies"
printf '%s\n' "${cgroups[@]}" >"$TROUPEMQ_LOCAL_STATE/cgroups"

# Processes, mounts and networks end with the namespaces. Cgroups and files remain.
# shellcheck disable=SC2329 # The trap calls it.
clean_up() {
  local cgroup deadline=$((SECONDS + 60))
  [ -z "${namespaces:-}" ] || kill -KILL "$namespaces" 2>/dev/null || true
  for cgroup in "${cgroups[@]}"; do
    while [ -d "$cgroup" ] && ((SECONDS < deadline)); do
      find "$cgroup" -depth -type d -delete 2>/dev/null || sleep 0.2
    done
    [ ! -d "$cgroup" ] || echo "cluster.sh: could not remove $cgroup" >&2
  done
  rm -rf --one-file-system "$TROUPEMQ_LOCAL_STATE"
}
trap clean_up EXIT
trap 'exit 130' INT TERM HUP

# In the background, so that a signal interrupts the wait.
unshare --net --mount --pid --mount-proc --kill-child "$here/control-plane.sh" "$@" <&0 &
namespaces=$!
status=0
wait "$namespaces" || status=$?
namespaces=
exit "$status"
