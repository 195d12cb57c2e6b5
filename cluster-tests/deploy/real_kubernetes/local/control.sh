#!/usr/bin/env bash
# Changes the local cluster. Works only in the command that cluster.sh runs.
#
# usage: control.sh image PROGRAM NAME:TAG   builds the broker's image from a binary and loads it on every machine
#        control.sh power-off MACHINE        unplugs the machine and kills its processes; peers get no FIN or RST
#        control.sh power-on MACHINE         starts it with its disk
#        control.sh dns-cache SECONDS        restarts CoreDNS with this TTL for answers and for missing names
#        control.sh max-unavailable BOOLEAN  restarts the controllers with the feature gate MaxUnavailableStatefulSet
set -euo pipefail
# shellcheck source-path=SCRIPTDIR source=common.sh
. "$(dirname "$0")/common.sh"

# Process 1 of a machine, which is the only child of its `unshare`.
init_of() {
  local parent
  parent=$(<"$state/$1/pid")
  tr -d ' ' <"/proc/$parent/task/$parent/children"
}

image() {
  local work number
  work=$(mktemp -d -p "$state")
  strip -o "$work/troupemq" "$1"
  "$scripts/../../../../config/container/rootfs.sh" "$work/troupemq" "$work/root"
  image_archive "$work/root" "$2" '{"User": "10000:0", "Env": ["PATH=/usr/local/bin"], "Entrypoint": ["troupemq"]}' "$work/image.tar"
  for number in "${machines[@]}"; do
    nsenter --target "$(init_of "machine$number")" --mount --pid --net ctr --namespace k8s.io images import "$work/image.tar" >/dev/null
  done
  rm -r "$work"
}

join_cgroups() {
  local cluster cgroup file
  while read -r cluster; do
    for cgroup in "$cluster" "$cluster/$1"; do
      [ ! -d "$cgroup" ] || continue
      mkdir "$cgroup"
      # A new cpuset is empty, and admits no process until it is filled.
      for file in cpuset.cpus cpuset.mems; do
        [ ! -e "$cgroup/$file" ] || cat "$cgroup/../$file" >"$cgroup/$file"
      done
    done
    echo $$ >"$cluster/$1/cgroup.procs"
  done <"$state/cgroups"
}

power_on() {
  local machine=$1 number=${1#machine}
  mkdir -p "$state/$machine"
  ip netns add "$machine"
  # A fixed MAC address keeps the neighbours' ARP entries valid across a restart.
  ip link add "$machine" up master switch type veth peer name eth0 netns "$machine" address "02:00:00:00:01:0$number"
  ip route replace "10.244.$number.0/24" via "10.200.0.1$number"
  # The command reaches Services through the kube-proxy of the first machine.
  [ "$number" != 1 ] || ip route replace "$service_network" via 10.200.0.11
  join_cgroups "$machine"
  nsenter --net="/run/netns/$machine" unshare --mount --pid --uts --ipc --cgroup --mount-proc --fork \
    "$scripts/machine.sh" "$number" </dev/null &>>"$logs/$machine.log" &
  echo $! >"$state/$machine/pid"
}

power_off() {
  local init
  init=$(init_of "$1")
  ip link delete "$1"
  kill -KILL "$init"
  wait_for 60 test ! -e "/proc/$init"
  ip netns delete "$1"
}

# stop NAME: ends the process in NAME.pid, if there is one.
stop() {
  local previous
  if previous=$(cat "$state/$1.pid" 2>/dev/null); then
    kill -KILL "$previous"
    wait_for 10 test ! -e "/proc/$previous/fd/1"
  fi
}

max_unavailable() {
  stop controllers
  kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
    --feature-gates "MaxUnavailableStatefulSet=$1" --root-ca-file "$state/server.crt" --flex-volume-plugin-dir /run/flex \
    --service-account-private-key-file "$state/server.key" </dev/null &>>"$logs/controller-manager.log" &
  echo $! >"$state/controllers.pid"
}

dns_cache() {
  local cache="cache $1"
  [ "$1" != 0 ] || cache=
  stop coredns
  cat >"$state/Corefile" <<COREFILE
. {
  bind $control_address
  template ANY ANY {
    rcode NXDOMAIN
  }
}
cluster.local {
  bind $control_address
  errors
  $cache
  kubernetes {
    kubeconfig $KUBECONFIG local
    ttl $1
  }
}
COREFILE
  coredns -conf "$state/Corefile" </dev/null &>>"$logs/coredns.log" &
  echo $! >"$state/coredns.pid"
  wait_for 90 getent hosts kubernetes.default.svc.cluster.local.
}

case ${1:-}:$# in
  image:3) image "$2" "$3" ;;
  power-on:2) power_on "$2" ;;
  power-off:2) power_off "$2" ;;
  dns-cache:2) dns_cache "$2" ;;
  max-unavailable:2) max_unavailable "$2" ;;
  *)
    sed -n '/^# usage/,/^set/s/^# //p' "$0" >&2
    exit 2
    ;;
esac
