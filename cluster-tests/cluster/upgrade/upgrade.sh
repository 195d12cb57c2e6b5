#!/bin/sh
# Builds each release from git history. A cluster of the previous release is upgraded node by node under load,
# and one of an older release must refuse that.
#
# Usage: upgrade.sh DIR COMMIT...
#
# DIR keeps the built releases between runs. TROUPEMQ_BIN names the new program (default: that of `make test-build`).
# With a single COMMIT, TROUPEMQ_OLD_BIN can name its program, which is then not built.
set -eu

if [ $# -lt 2 ]; then
    echo "usage: $0 DIR COMMIT..." >&2
    exit 2
fi
if [ -n "${TROUPEMQ_OLD_BIN:-}" ] && [ $# -gt 2 ]; then
    echo "$0: TROUPEMQ_OLD_BIN is the program of one release; name that release: make test-upgrade RELEASES=COMMIT" >&2
    exit 2
fi
given=${TROUPEMQ_OLD_BIN:+$(realpath -e "$TROUPEMQ_OLD_BIN")}
mkdir -p "$1"
directory=$(cd "$1" && pwd)
shift
cargo=${CARGO:-cargo}
cd "$(dirname "$0")/../../.."

# Outside the repository, so that cargo finds neither this workspace nor its configuration.
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
trap 'exit 1' INT TERM

# Usage: build COMMIT PROGRAM
build() {
    source=$scratch/$1
    mkdir "$source"
    git archive --output "$source/source.tar" "$1"
    tar -xf "$source/source.tar" -C "$source"
    (cd "$source" && CARGO_PROFILE_DEV_DEBUG=0 "$cargo" build --profile test --locked --bin troupemq --target-dir "$source/target")
    cp "$source/target/debug/troupemq" "$2.part"
    mv "$2.part" "$2"
    rm -rf "$source"
}

# Usage: run PROGRAM TEST...
run() {
    old=$1
    shift
    TROUPEMQ_OLD_BIN=$old "$cargo" test --workspace --test cluster-tests -- --ignored --nocapture --exact "$@"
}

for release in "$@"; do
    if ! commit=$(git rev-parse --quiet --verify "$release^{commit}"); then
        echo "$0: commit $release is not in this checkout; in a shallow clone, run: git fetch --unshallow" >&2
        exit 1
    fi
    program=${given:-$directory/troupemq-$commit}
    if [ -z "$given" ] && [ ! -x "$program" ]; then
        build "$commit" "$program"
    fi
    echo "Upgrading from $release"
    if git cat-file -e "$commit:cluster-tests/fixtures/protocol-11" 2>/dev/null; then
        run "$program" cluster::upgrade::a_cluster_with_connectors_and_channels_is_rolled_under_load \
            cluster::upgrade::a_cluster_of_two_releases_loses_nothing_when_its_nodes_are_killed \
            cluster::upgrade::long_queues::long_queues_survive_an_upgrade_a_rollback_and_the_raise_of_the_version \
            cluster::upgrade::workers::a_member_on_an_older_node_gets_a_repeat_and_a_refused_job_is_reported \
            cluster::upgrade::workers::nodes_of_two_releases_serve_each_identifier_once_and_let_a_member_leave \
            storage::queues::footprint::the_release_before_and_this_one_serve_each_others_data \
            tools::load::fleet_failover::heavy::a_cluster_with_a_grace_period_is_upgraded_under_a_fleet
    else
        run "$program" cluster::upgrade::a_node_among_nodes_that_are_too_old_disturbs_none_and_can_be_rolled_back
    fi
done
