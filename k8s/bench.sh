#!/usr/bin/env bash
# Runs `troupemq bench` in a pod of its own against the Service of an installed chart, and exits with its status.
#
# usage: k8s/bench.sh [-n NAMESPACE] SCENARIO [OPTIONS OF THAT SCENARIO...]
#
# The clients use TLS if the release has it, and do not verify its certificate. Without --user, they get the chart's login, or a temporary built-in user.
# The files of --html or --json, and of --logins or --password-file, are on this machine.
#
#   NAMESPACE          the namespace, if -n is not given (default mqtt)
#   RELEASE            the name of the Helm release (default troupemq)
#   HELM_KUBECONTEXT   the context, also for kubectl (default: the current one)
set -euo pipefail
chart=$(dirname "$0")/helm/troupemq
namespace=${NAMESPACE:-mqtt}
release=${RELEASE:-troupemq}

fail() {
  echo "bench.sh: $*" >&2
  exit 2
}

if [[ ${1:-} == -n || ${1:-} == --namespace ]]; then
  [ $# -ge 2 ] || fail "$1 needs the name of a namespace"
  namespace=$2
  shift 2
fi
[[ ${1:--} != -* ]] || fail "name a scenario, as in: k8s/bench.sh -n mqtt connect --clients 1000 --html storm.html"
scenario=$1
shift

# The pod has no files of its own, so it uses its standard streams.
options=() input='' output='' topic='' needs_login=yes needs_topic=yes
[ "$scenario" != connect ] || needs_topic=''
while [ $# -gt 0 ]; do
  name=${1%%=*}
  case $name in
    --html | --json | --logins | --password-file | --topic)
      if [[ $1 == *=* ]]; then value=${1#*=}; else value=${2:-} && shift; fi
      [ -n "$value" ] || fail "$name needs a value"
      ;;
  esac
  case $name in
    --html | --json)
      [ -z "$output" ] || fail "give only one of --html and --json; \`troupemq bench report\` makes the page from the JSON"
      output=$value
      options+=("$name=-")
      ;;
    --logins | --password-file)
      [ -z "$input" ] || fail "give only one of --logins and --password-file"
      input=$value
      options+=("$name=-")
      ;;
    --topic) topic=$value ;;
    # The chart decides that.
    --tls | --insecure) ;;
    --ca-file) fail "remove --ca-file: the pod connects to the Service's own name, and does not verify the certificate" ;;
    *) options+=("$1") ;;
  esac
  [[ $name != --user && "$scenario $name" != "connect --logins" ]] || needs_login=''
  [[ $name != --subscribe && $name != --topic ]] || needs_topic=yes
  shift
done
case $input in
  -) exec 3<&0 ;;
  *) exec 3<"${input:-/dev/null}" ;;
esac
# This fails early if the file cannot be written, and keeps an earlier report.
[[ -z $output || $output == - ]] || : >>"$output"
kubectl=(kubectl --context "${HELM_KUBECONTEXT:-}" --namespace "$namespace")

annotation() {
  "${kubectl[@]}" get "$pod" --output "jsonpath={.metadata.annotations.bench/$1}"
}

# Runs a command in the first broker that accepts it, because one may be down.
manage() {
  local broker errors=''
  for broker in $("${kubectl[@]}" get pods --selector "$brokers" --output name); do
    { errors=$("${kubectl[@]}" exec "$broker" -- troupemq "$@" 2>&1 >&5) && return; } 5>&1
  done
  echo "bench.sh: troupemq $* failed: $errors" >&2
  return 2
}

# shellcheck disable=SC2329 # The trap calls it.
clean_up() {
  [ -z "$bench" ] || kill "$bench" 2>/dev/null || true
  [ -z "$report" ] || rm -f "$report"
  # A pod on a dead machine is not deleted until the machine is back.
  "${kubectl[@]}" delete "$pod" --now --timeout 15s >/dev/null || true
  [ -z "$user" ] || manage user delete "$user" >/dev/null || true
  [ -z "$role" ] || manage role delete "$role" >/dev/null || true
}

values=$(helm get values "$release" --namespace "$namespace" --output yaml) ||
  fail "cannot read the release $release in the namespace $namespace; set -n and RELEASE"
manifest=$(helm template "$release" "$chart" --namespace "$namespace" --values - --set tests.benchPod=true \
  --show-only templates/tests/bench.yaml <<<"$values")
pod=$("${kubectl[@]}" create --filename - --output name <<<"$manifest") || fail "cannot create the pod"
run=${pod#pod/} user='' role='' bench='' report=''
trap clean_up EXIT

topic=${topic:-troupemq-test/$run}
[ -z "$needs_topic" ] || options+=("--topic=$topic")
if [ -n "$needs_login" ]; then
  brokers=$(annotation brokers)
  secret=$(annotation login)
  if [ -n "$brokers" ]; then
    # shellcheck disable=SC2016 # It is a topic.
    manage role set "$run" --topic "$topic/#" --subscribe '$client-events/#' >/dev/null
    role=$run
    added=$(manage user add "$run" --role "$run" --generate-password)
    user=$run
    options+=("--user=$user" "--password=${added##* }")
  elif [ -n "$secret" ]; then
    login=$("${kubectl[@]}" get secret "$secret" --output 'go-template={{with .data.user}}{{base64decode .}}{{end}}')
    [ -n "$login" ] || fail "the Secret $secret has no key \`user\`; give --user and --password-file, or set tests.loginSecret"
    options+=("--user=$login")
  fi
fi

if ! "${kubectl[@]}" wait "$pod" --for condition=Ready --timeout 5m >/dev/null; then
  "${kubectl[@]}" describe "$pod" >&2
  fail "the pod has not started within five minutes"
fi
read -r -a arguments <<<"$(annotation arguments)"
case $output in
  '' | -) exec 4>&1 ;;
  *)
    report=$(mktemp)
    exec 4>"$report"
    ;;
esac
machine=$("${kubectl[@]}" get "$pod" --output 'jsonpath={.spec.nodeName}')
echo "bench.sh: the clients run on the machine $machine" >&2
"${kubectl[@]}" exec --stdin "$pod" -- troupemq bench "$scenario" "${arguments[@]}" ${options[@]+"${options[@]}"} <&3 >&4 &
bench=$!
# kubectl does not notice that the pod's machine is dead.
while sleep 2 && kill -0 "$bench" 2>/dev/null; do
  ready=$("${kubectl[@]}" get "$pod" --output 'jsonpath={.status.conditions[?(@.type=="Ready")].status}' || true)
  [ "$ready" != False ] || fail "the clients' pod on $machine has failed, so there is no result. To test a power cut, turn off another machine."
done
status=0
wait "$bench" || status=$?
bench=''
[ ! -s "$report" ] || cat "$report" >"$output"
exit "$status"
