#!/usr/bin/env bash
# Puts typical loads on one node and then on three, for the profile of pgo.sh. It takes about two minutes.
#
# usage: config/dist/train.sh PROGRAM     (PORT: the first of nine free ports on 127.0.0.1, default 21883)
set -euo pipefail

program=${1:?usage: train.sh PROGRAM}
port=${PORT:-21883}
work=$(mktemp -d)
pids=()
trap 'kill -KILL "${pids[@]}" 2>/dev/null || true; rm -rf "$work"' EXIT

# Only the nodes' profiles count.
tool() {
  LLVM_PROFILE_FILE=$work/tool.profraw "$program" "$@"
}

# Node $1 of $2, counted from 0.
config() {
  local peer
  cat <<CONFIG
<hivemq>
  <listeners><tcp-listener>
    <port>$((port + $1))</port><bind-address>127.0.0.1</bind-address>
    <connect-overload-protection><enabled>false</enabled></connect-overload-protection>
  </tcp-listener></listeners>
  <http><port>$((port + 3 + $1))</port><bind-address>127.0.0.1</bind-address></http>
  <mqtt><receive-maximum><server-receive-maximum>100</server-receive-maximum></receive-maximum></mqtt>
  <persistence><mode>file</mode></persistence>
  <mqtt-addons>
    <dropped-messages-topic><enabled>true</enabled></dropped-messages-topic>
    <client-lifecycle-topic><enabled>true</enabled></client-lifecycle-topic>
  </mqtt-addons>
CONFIG
  if [ "$2" -gt 1 ]; then
    echo "<cluster><enabled>true</enabled><node-name>node$1</node-name><secret>$secret</secret>"
    echo "<transport><tcp><bind-address>127.0.0.1</bind-address><bind-port>$((port + 6 + $1))</bind-port></tcp></transport>"
    echo "<discovery><static>"
    for ((peer = 0; peer < $2; peer++)); do
      echo "<node><host>127.0.0.1</host><port>$((port + 6 + peer))</port></node>"
    done
    echo "</static></discovery></cluster>"
  fi
  echo "</hivemq>"
}

await_ready() {
  local deadline=$((SECONDS + 60))
  until tool health --url "http://127.0.0.1:$((port + 3 + $1))" >/dev/null 2>&1; do
    if [ "$SECONDS" -gt "$deadline" ] || ! kill -0 "${pids[$1]}" 2>/dev/null; then
      cat "$work/node$1.log" >&2
      echo "train.sh: node $1 is not ready; if a port is taken, set PORT" >&2
      exit 1
    fi
    sleep 0.2
  done
}

load() {
  echo "training: ${#servers[@]} node(s): $*"
  tool bench "$@" --quiet "${servers[@]}" >"$work/load.log" 2>&1 || { cat "$work/load.log" >&2; exit 1; }
}

secret=$(od -An -N16 -tx1 /dev/urandom | tr -d ' ')
flow=(--warm-up 0.5 --duration 1.5)
for nodes in 1 3; do
  servers=() pids=()
  for ((node = 0; node < nodes; node++)); do
    config "$node" "$nodes" >"$work/node$node.xml"
    "$program" start --config "$work/node$node.xml" --data "$work/data-$nodes-$node" >"$work/node$node.log" 2>&1 </dev/null &
    pids+=("$!")
    servers+=("127.0.0.1:$((port + node))")
  done
  for ((node = 0; node < nodes; node++)); do
    await_ready "$node"
  done
  # Many small storms stay within a limit of 1,024 open files.
  for ((storm = 0; storm < 8; storm++)); do
    load connect --clients 900 --handshakes 96 --hold 0.1 --clean
    load connect --clients 900 --handshakes 96 --hold 0.1 --session-expiry 600 --keep --client-id "device-$((storm / 2))"
    load fanout --subscribers 900 --session-expiry 600 --warm-up 0.1 --duration 0.2 --until-received
  done
  for qos in 0 1 2; do
    load pubsub --clean --qos "$qos" --until-received "${flow[@]}"
  done
  load pubsub --clean --mqtt 3.1.1 --rate 5000 "${flow[@]}"
  load pubsub --session-expiry 600 --until-received "${flow[@]}"
  load pubsub --session-expiry 600 --qos 2 --rate 2000 "${flow[@]}"
  load fanout --clean --subscribers 500 --until-received "${flow[@]}"
  load fanin --clean --publishers 500 --until-received "${flow[@]}"
  load shared --until-received "${flow[@]}"
  load retained --messages 20000
  load offline --sessions 100 --messages 500
  # A node writes its profile when it exits.
  kill -TERM "${pids[@]}"
  wait "${pids[@]}"
done
pids=()
