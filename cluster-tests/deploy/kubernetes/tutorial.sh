#!/usr/bin/env bash
# Runs one step of docs/tutorial.md in the current folder, without Kubernetes. The test in cluster.rs starts and stops the nodes.
#
# usage: tutorial.sh install                     writes values.yaml and secrets.yaml to target/tutorial
#        tutorial.sh send|resume FIRST SECOND    runs the clients against these addresses of the first two pods
#
#   TOOLS       the folder with helm and kubectl
#   PYTHON      an interpreter with Paho
#   TROUPEMQ    the program
#   LOGIN       the password that the chart generated (send and resume)

# shellcheck disable=SC2317,SC2329 # The page's commands call the functions.
set -euo pipefail
shopt -s extglob
repository=$(cd "$(dirname "$0")/../../.." && pwd)
export KUBECONFIG=/dev/null HOME=$PWD
# Seconds. A client that cannot connect retries forever.
limit=45
step=$1 first=${2:-} second=${3:-}

# Prints the blocks in LANGUAGE of the section HEADING, and fails if it has none.
blocks() {
  awk -v language="$1" -v heading="## $2" '
    /^## / { in_section = $0 == heading }
    /^```/ { in_block = in_section && $0 == "```" language; next }
    in_block { print; found = 1 }
    END { if (!found) { print "no " language " block under " heading >"/dev/stderr"; exit 1 } }
  ' "$repository/docs/tutorial.md"
}

# Runs the commands of a section, with local paths, the addresses of `ip` in cluster.rs, and smaller loads.
follow() {
  local script
  script=$(blocks sh "$1" | sed -e '/pip install/d; /^sleep /d; s/--devices 300 --duration 60/--devices 9 --duration 1/; s|../../k8s/fleet.sh -n mqtt|fleet|' \
    -e "s/localhost:18830/$first/; s/localhost:\(18831\|8883\)/$second/" \
    -e 's/DNS:localhost/IP:127.0.0.101,IP:127.0.0.102/; s|/etc/troupemq/tls/|broker/|; s/--clients 2000/--clients 200/')
  eval "$script"
}

follow_and_compare() {
  follow "$1" >printed.txt
  blocks text "$1" | diff - printed.txt >&2
}

helm() {
  "$TOOLS/helm" template "${@:2}" >/dev/null
}

kubectl() {
  case $* in
    "-n mqtt create secret "*) { echo ---; "$TOOLS/kubectl" "$@" --dry-run=client -o yaml; } >>secrets.yaml ;;
    "-n mqtt get secret troupemq-"@(users|api)" "*) printf %s "$LOGIN" | base64 ;;
    "-n mqtt exec troupemq-1 -- troupemq bench "*) timeout "$limit" "$TROUPEMQ" "${@:7}" ;;
    # These need Kubernetes.
    "create namespace mqtt" | "-n mqtt "@(rollout|port-forward|delete)" "* | *" -- troupemq cluster status") ;;
    *) echo "tutorial.sh does not know: kubectl $*" >&2 && return 1 ;;
  esac
}

# Stands in for k8s/fleet.sh, which needs Kubernetes.
fleet() {
  timeout "$limit" "$TROUPEMQ" bench fleet "$second" --tls --insecure --user operator --password "$PASSWORD" --quiet "$@"
}

python3() {
  timeout "$limit" "$PYTHON" "$@"
}

case $step in
  install)
    ln -s "$repository/k8s" k8s
    follow "Create a certificate"
    follow "Install three nodes"
    follow "Write a client"
    ;;
  send)
    cd target/tutorial
    follow_and_compare "Send a message"
    ;;
  resume)
    cd target/tutorial
    export PASSWORD=$LOGIN
    follow_and_compare "Stop a node"
    follow "Watch a failover"
    follow "Run a connect storm"
    ;;
  *) echo "tutorial.sh: there is no step $step" >&2 && exit 2 ;;
esac
