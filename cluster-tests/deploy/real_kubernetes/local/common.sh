# shellcheck shell=bash
# shellcheck disable=SC2034 # The scripts that source this file use its variables.
# Addresses, paths and helpers of the local cluster. cluster.sh exports the TROUPEMQ_LOCAL_* variables.

scripts=$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")
state=${TROUPEMQ_LOCAL_STATE:?run this inside cluster.sh}
packages=${TROUPEMQ_LOCAL_PACKAGES:?}
logs=${TROUPEMQ_LOCAL_LOGS:?}
PATH=$packages/conda/bin:$packages/debian/usr/bin:$packages/debian/usr/sbin:$PATH:/usr/sbin:/sbin
export KUBECONFIG=$state/kubeconfig KUBECACHEDIR=$state/kubectl-cache

machines=(1 2 3)
# The control plane and CoreDNS. Machine N has 10.200.0.1N, and its pods have 10.244.N.0/24.
control_address=10.200.0.1
service_network=10.96.0.0/16

# wait_for SECONDS COMMAND...: repeats the command until it succeeds.
wait_for() {
  local deadline=$((SECONDS + $1))
  shift
  until "$@" &>/dev/null; do
    if ((SECONDS >= deadline)); then
      echo "local cluster: timed out waiting for: $*. See the logs in $logs." >&2
      return 1
    fi
    sleep 0.5
  done
}

# image_archive ROOTFS NAME:TAG CONFIG_JSON FILE: writes a single-layer image in the format of `docker save`.
image_archive() {
  local parts digest
  parts=$(mktemp -d -p "$state")
  tar --create --numeric-owner --directory "$1" --file "$parts/layer.tar" .
  read -r digest _ < <(sha256sum "$parts/layer.tar")
  printf '{"os": "linux", "architecture": "%s", "config": %s, "rootfs": {"type": "layers", "diff_ids": ["sha256:%s"]}}' \
    "$(dpkg --print-architecture)" "$3" "$digest" >"$parts/image.json"
  printf '[{"RepoTags": ["%s"], "Config": "image.json", "Layers": ["layer.tar"]}]' "$2" >"$parts/manifest.json"
  tar --create --directory "$parts" --file "$4" manifest.json image.json layer.tar
  rm -r "$parts"
}
