#!/usr/bin/env bash
# The Dockerfile's build step: compiles the program in a cache, and lays out the image's root file system.
#
# usage: config/container/build.sh CACHE ROOTFS
#
#   BUILD      `release` (default) is optimised and has every feature; `fat-lto` is the same with fat LTO; `quick` is the build of `make run`
#   FEATURES   the Cargo features of a quick build, as for `make run`
#   CONFIG     the file of this folder that a quick build must be able to run, without `.xml`; `trial` becomes config.xml
set -euo pipefail

source=$(cd "$(dirname "$0")/../.." && pwd)
cache=${1:?usage: build.sh CACHE ROOTFS}/$(uname -m)
rootfs=${2:?usage: build.sh CACHE ROOTFS}
build=${BUILD:-release}
features=${FEATURES:-}
config=${CONFIG:-}
[ "$config" != postgresql ] || features+=" postgresql"
# The makefiles of the C libraries would read them.
unset BUILD FEATURES CONFIG

# Cargo compares modification times, which say nothing if another clone has filled the cache. This copy gives a new time to exactly
# those files whose content has changed.
rsync --recursive --checksum --copy-links --perms --delete --exclude /target "$source/" "$cache/"
cd "$cache"

case $build in
  release | fat-lto)
    cargo build --profile "$build" --locked --bin troupemq
    program=target/$build/troupemq
    ;;
  quick)
    make --no-print-directory build-fast "FEATURES=$features"
    program=target/fast/troupemq
    ;;
  *)
    echo "build.sh: there is no build '$build'; set BUILD to release, fat-lto or quick" >&2
    exit 2
    ;;
esac
strip -o target/troupemq "$program"
config/container/rootfs.sh target/troupemq "$rootfs"
# Under this name, a user's mounted config.xml replaces it.
[ "$config" != trial ] || cp "$rootfs/opt/hivemq/conf/"{trial,config}.xml
