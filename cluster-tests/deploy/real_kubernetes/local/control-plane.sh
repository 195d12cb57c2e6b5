#!/usr/bin/env bash
# Process 1 of the cluster's namespaces: starts the control plane and the machines, then runs the command. cluster.sh calls it.
set -euo pipefail
callers_path=$PATH
# shellcheck source-path=SCRIPTDIR source=common.sh
. "$(dirname "$0")/common.sh"
[ $$ = 1 ] || { echo "control-plane.sh: run cluster.sh instead" >&2; exit 2; }
unset http_proxy https_proxy all_proxy HTTP_PROXY HTTPS_PROXY ALL_PROXY

# Released volumes are not reused, so this limits the claims of one run.
volumes=200

create_network() {
  echo "nameserver $control_address" >"$state/resolv.conf"
  mount --bind "$state/resolv.conf" /etc/resolv.conf
  mount -t tmpfs tmpfs /run
  ip link set lo up
  ip link add switch up type bridge
  ip address add "$control_address/24" dev switch
  echo 1 >/proc/sys/net/ipv4/ip_forward
}

# All components share one administrator token and one key.
create_credentials() {
  local token
  token=$(openssl rand -hex 24)
  echo "$token,admin,admin,system:masters" >"$state/tokens.csv"
  openssl req -x509 -noenc -newkey rsa:2048 -days 7 -subj /CN=local-cluster -addext "subjectAltName=IP:$control_address" \
    -out "$state/server.crt" -keyout "$state/server.key" 2>"$logs/openssl.log"
  {
    kubectl config set-cluster local --server "https://$control_address:6443" --certificate-authority "$state/server.crt" --embed-certs
    kubectl config set-credentials admin --token "$token"
    kubectl config set-context local --cluster local --user admin
    kubectl config use-context local
  } >/dev/null
}

start_control_plane() {
  local etcd=http://127.0.0.1:2379
  etcd --data-dir "$state/etcd" --listen-client-urls $etcd --advertise-client-urls $etcd &>"$logs/etcd.log" &
  # With etcd 3.4, SizeBasedListCostEstimate floods the log with errors. Pods get their machine's zone label by default from 1.35 on.
  kube-apiserver --etcd-servers $etcd --feature-gates SizeBasedListCostEstimate=false,PodTopologyLabelsAdmission=true \
    --bind-address "$control_address" --advertise-address "$control_address" --service-cluster-ip-range "$service_network" \
    --tls-cert-file "$state/server.crt" --tls-private-key-file "$state/server.key" \
    --token-auth-file "$state/tokens.csv" --authorization-mode RBAC --kubelet-preferred-address-types InternalIP \
    --service-account-issuer https://kubernetes.default.svc --service-account-key-file "$state/server.key" \
    --service-account-signing-key-file "$state/server.key" &>"$logs/apiserver.log" &
  wait_for 180 kubectl get --raw /readyz
  kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 &>"$logs/scheduler.log" &
  "$scripts/control.sh" max-unavailable "${MAX_UNAVAILABLE:-false}"
}

# Every machine can mount every volume, as with network disks. The type is `local` because `hostPath` ignores fsGroup.
storage_objects() {
  local number
  cat <<YAML
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: standard
  annotations: {storageclass.kubernetes.io/is-default-class: "true"}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
YAML
  for ((number = 0; number < volumes; number++)); do
    mkdir -p "$state/volumes/$number"
    cat <<YAML
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk-$number}
spec:
  storageClassName: standard
  accessModes: [ReadWriteOnce]
  capacity: {storage: 100Gi}
  local: {path: "$state/volumes/$number"}
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions: [{key: kubernetes.io/os, operator: Exists}]
YAML
  done
}

create_sandbox_image() {
  install -D "$(find "$packages/debian" -type f -path '*/bin/busybox')" "$state/sandbox/sleep"
  image_archive "$state/sandbox" localhost/sandbox:1 '{"Entrypoint": ["/sleep", "365d"]}' "$state/sandbox.tar"
}

create_network
create_credentials
create_sandbox_image
start_control_plane
"$scripts/control.sh" dns-cache 30
for number in "${machines[@]}"; do
  "$scripts/control.sh" power-on "machine$number"
done
storage_objects | kubectl create --validate=false --filename - >/dev/null
for number in "${machines[@]}"; do
  wait_for 180 kubectl wait --for condition=Ready "node/machine$number"
done
wait_for 60 kubectl get serviceaccount default
echo "The local Kubernetes cluster started in $SECONDS s. Logs: $logs" >&2

# Not `exec`: process 1 must keep reaping orphans.
status=0
PATH=$callers_path "$@" || status=$?
exit "$status"
