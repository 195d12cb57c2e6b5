#!/usr/bin/env bash
# Starts three nodes on this machine from node1.xml, node2.xml and node3.xml beside this script; Ctrl-C or SIGTERM stops all three.
#
# usage: config/cluster/run.sh [PROGRAM]     (DATA: where the nodes keep their data, and the files NAME.pid, default data-cluster)
set -uo pipefail

here=$(cd "$(dirname "$0")" && pwd)
program=${1:-target/release/troupemq}
data=${DATA:-data-cluster}

if [ ! -x "$program" ]; then
  echo "run.sh: no program at $program; build it with: cargo build --release" >&2
  exit 2
fi

exec "$program" local --config-dir "$here" --data "$data"
