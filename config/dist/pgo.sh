#!/usr/bin/env bash
# Builds target/release/troupemq with profile-guided optimisation: builds an instrumented program, runs
# train.sh with it, and builds again with the profile.
#
# usage: config/dist/pgo.sh     (LLVM_PROFDATA: an llvm-profdata of rustc's LLVM version)
#
# Only the workspace's crates are profiled. So dependencies are built once, and those that the training does not
# use, such as TLS and Kafka, are not optimised for size.
set -euo pipefail
cd "$(dirname "$0")/../.."
cargo=${CARGO:-cargo}

llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
profdata=
for candidate in "${LLVM_PROFDATA:-}" "$(rustc --print target-libdir)/../bin/llvm-profdata" "llvm-profdata-$llvm" llvm-profdata; do
  if [[ $("$candidate" --version 2>/dev/null) == *"LLVM version $llvm."* ]]; then
    profdata=$candidate
    break
  fi
done
if [ -z "$profdata" ]; then
  echo "pgo.sh: llvm-profdata of LLVM $llvm is missing; run 'rustup component add llvm-tools', or set LLVM_PROFDATA" >&2
  exit 2
fi

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
work=$target/pgo
rm -rf "$work"
mkdir -p "$work"
# Both builds use one wrapper, because Cargo puts its path into the symbol names that the profile refers to.
cat >"$work/rustc" <<'WRAPPER'
#!/bin/sh
case "$TROUPEMQ_PGO_FLAG: $* " in
# The counters are in place before the link, so the instrumented program needs no further optimisation.
-Cprofile-generate*" --crate-name troupemq "*" --crate-type bin "*) exec "$@" "$TROUPEMQ_PGO_FLAG" -Copt-level=0 -Cdebuginfo=0 ;;
-Cprofile-generate*" --crate-name troupemq"*) exec "$@" "$TROUPEMQ_PGO_FLAG" -Cdebuginfo=0 ;;
# The code generated in `main.rs` was instrumented unoptimised, so its profile does not match.
*" --crate-name troupemq "*" --crate-type bin "*) exec "$@" "$TROUPEMQ_PGO_FLAG" -Cllvm-args=-no-pgo-warn-mismatch ;;
*" --crate-name troupemq"*) exec "$@" "$TROUPEMQ_PGO_FLAG" ;;
*) exec "$@" ;;
esac
WRAPPER
chmod +x "$work/rustc"

# Cargo does not see the flag, so it must be told to compile the crates again.
build() {
  "$cargo" clean --quiet --release --workspace
  RUSTC_WORKSPACE_WRAPPER=$work/rustc TROUPEMQ_PGO_FLAG=$1 "$cargo" build --release --bin troupemq
}

build "-Cprofile-generate=$work/profiles"
mv "$target/release/troupemq" "$work/troupemq"
config/dist/train.sh "$work/troupemq"
"$profdata" merge --output "$work/merged.profdata" "$work/profiles"
build "-Cprofile-use=$work/merged.profdata"
