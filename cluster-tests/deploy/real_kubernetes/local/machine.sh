#!/usr/bin/env bash
# Process 1 of one machine: runs containerd, the kubelet and kube-proxy. control.sh calls it with the machine's number.
set -euo pipefail
# shellcheck source-path=SCRIPTDIR source=common.sh
. "$(dirname "$0")/common.sh"
[ $$ = 1 ] || { echo "machine.sh: run cluster.sh instead" >&2; exit 2; }
number=$1
name=machine$number
disk=$state/$name

mount_file_systems() {
  local folder hierarchy
  for folder in lib log; do
    mkdir -p "$disk/$folder"
    mount --bind "$disk/$folder" "/var/$folder"
  done
  mount -t tmpfs tmpfs /run
  mount -t sysfs sysfs /sys
  mount -t tmpfs tmpfs /sys/fs/cgroup
  while read -r hierarchy; do
    folder=/sys/fs/cgroup/${hierarchy#name=}
    mkdir "$folder"
    [[ $hierarchy != name=* ]] || hierarchy=none,$hierarchy
    mount -t cgroup -o "$hierarchy" cgroup "$folder"
  done <"$state/hierarchies"
  # The kubelet needs no access to the host's kernel log.
  mount --bind /dev/null /dev/kmsg
}

# These sysctls have no namespace, so the kubelet would change them for the whole host. With protectKernelDefaults it only
# reads them, and ordinary files mounted over them supply the values that it demands.
mask_host_sysctls() {
  local sysctl value file
  while read -r sysctl value; do
    file=$(mktemp -p /run)
    echo "$value" >"$file"
    mount --bind "$file" "/proc/sys/$sysctl"
  done <<TABLE
kernel/keys/root_maxbytes 25000000
kernel/keys/root_maxkeys 1000000
kernel/panic 10
kernel/panic_on_oops 1
vm/overcommit_memory 1
vm/panic_on_oom 0
TABLE
}

configure_network() {
  local other
  hostname "$name"
  ip link set lo up
  ip link set eth0 up
  ip address add "10.200.0.1$number/24" dev eth0
  ip route add default via "$control_address"
  for other in "${machines[@]}"; do
    [ "$other" = "$number" ] || ip route add "10.244.$other.0/24" via "10.200.0.1$other"
  done
  echo 1 >/proc/sys/net/ipv4/ip_forward
  mkdir /run/cni-config
  cat >/run/cni-config/pods.conflist <<JSON
{
  "name": "pods",
  "cniVersion": "1.0.0",
  "plugins": [
    {"type": "ptp", "ipam": {"type": "host-local", "subnet": "10.244.$number.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}
  ]
}
JSON
}

# No component lowers its OOM score, which would need CAP_SYS_RESOURCE.
start_containerd() {
  cat >/run/containerd.toml <<TOML
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]

[plugins."io.containerd.grpc.v1.cri"]
disable_apparmor = true
restrict_oom_score_adj = true
sandbox_image = "localhost/sandbox:1"

[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "$packages/debian/usr/lib/cni"
conf_dir = "/run/cni-config"
TOML
  containerd --config /run/containerd.toml &>>"$logs/$name-containerd.log" &
  wait_for 90 ctr --namespace k8s.io images import "$state/sandbox.tar"
}

start_kubelet() {
  cat >/run/kubelet.yaml <<YAML
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
protectKernelDefaults: true
oomScoreAdj: 0
cgroupDriver: cgroupfs
failSwapOn: false
makeIPTablesUtilChains: false
volumePluginDir: /run/flex
clusterDomain: cluster.local
clusterDNS: [$control_address]
resolvConf: ""
# Only the cluster's own network can reach the kubelet.
authentication:
  anonymous: {enabled: true}
  webhook: {enabled: false}
authorization: {mode: AlwaysAllow}
# A nearly full host disk must not evict pods or delete images, which cannot be pulled again.
evictionHard: {memory.available: 100Mi}
imageGCHighThresholdPercent: 100
YAML
  kubelet --config /run/kubelet.yaml --kubeconfig "$KUBECONFIG" --node-ip "10.200.0.1$number" &>>"$logs/$name-kubelet.log" &
  wait_for 180 kubectl get node "$name"
}

mount_file_systems
mask_host_sysctls
mount --make-rshared /
configure_network
start_containerd
start_kubelet
# A conntrack maximum other than 0 would be set for the whole host.
kube-proxy --kubeconfig "$KUBECONFIG" --proxy-mode nftables --conntrack-max-per-core 0 --oom-score-adj 0 \
  --cluster-cidr 10.244.0.0/16 &>>"$logs/$name-kube-proxy.log" &
wait
