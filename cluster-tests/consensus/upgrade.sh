#!/bin/sh
# Builds the last release from git history, and upgrades a cluster of it node by node under load.
#
# Usage: upgrade.sh DIR [COMMIT]
#
# DIR keeps the built release between runs. TROUPEMQ_BIN names the new program (default: the dev build).
set -eu

if [ $# -lt 1 ] || [ $# -gt 2 ]; then
    echo "usage: $0 DIR [COMMIT]" >&2
    exit 2
fi
mkdir -p "$1"
directory=$(cd "$1" && pwd)
release=${2:-5cd2421}
cargo=${CARGO:-cargo}
cd "$(dirname "$0")/../.."

if ! commit=$(git rev-parse --quiet --verify "$release^{commit}"); then
    echo "$0: commit $release is not in this checkout; in a shallow clone, run: git fetch --unshallow" >&2
    exit 1
fi
program=$directory/troupemq-$commit

if [ ! -x "$program" ]; then
    # Outside the repository, so that cargo finds neither this workspace nor its configuration.
    source=$(mktemp -d)
    trap 'rm -rf "$source"' EXIT
    trap 'exit 1' INT TERM
    git archive --output "$source/source.tar" "$commit"
    tar -xf "$source/source.tar" -C "$source"
    (cd "$source" && CARGO_PROFILE_DEV_DEBUG=0 "$cargo" build --locked --bin troupemq --target-dir "$source/target")
    cp "$source/target/debug/troupemq" "$program.part"
    mv "$program.part" "$program"
fi

TROUPEMQ_OLD_BIN=$program "$cargo" test --workspace --test cluster-tests -- --ignored --nocapture --exact \
    cluster::upgrade::a_cluster_of_the_release_before_is_rolled_under_load \
    kubemq::sdk::a_cluster_with_the_release_before_refuses_the_patterns_until_it_is_upgraded \
    payloads::footprint::the_release_before_and_this_one_serve_each_others_data
