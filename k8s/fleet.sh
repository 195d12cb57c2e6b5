#!/usr/bin/env bash
# Runs the scenario `fleet` with bench.sh, which describes the variables.
#
# usage: k8s/fleet.sh [-n NAMESPACE] [OPTIONS OF BENCH FLEET...]
set -euo pipefail
skipped=0
[[ ${1:-} != -n && ${1:-} != --namespace ]] || skipped=2
exec "$(dirname "$0")/bench.sh" "${@:1:skipped}" fleet "${@:skipped+1}"
