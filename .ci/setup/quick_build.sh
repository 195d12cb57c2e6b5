#!/usr/bin/env bash
# Builds target/fast/troupemq with the given Cargo features, and with those that the configuration files need.
#
# usage: quick_build.sh FEATURES [CONFIG...]     (FEATURES: empty, `all`, or a list with commas or spaces)
# The Makefile sets CARGO, and the arguments of tools.sh in BUILD_TOOLS and KAFKA_TOOLS.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
optional='kafka mongodb postgresql grpc'
read -r -a requested <<<"${1//,/ }"
shift

usage_error() {
  echo "$1" >&2
  exit 2
}

features=
add() {
  [[ "$features " == *" $1 "* ]] || features+=" $1"
}

for feature in "${requested[@]}"; do
  if [ "$feature" = all ]; then
    for each in $optional; do add "$each"; done
  elif [[ " $optional " == *" $feature "* ]]; then
    add "$feature"
  else
    usage_error "FEATURES: there is no feature '$feature'; use 'all', or some of: $optional"
  fi
done
for file; do
  [ -f "$file" ] || usage_error "CONFIG: there is no file $file"
done

# Variables on make's command line would override those of the same name in the makefiles of the C libraries.
unset MAKEFLAGS MFLAGS CONFIG FEATURES

# jemalloc would take a quarter of the build time, and `make lint` runs the lints.
flags='build.rustflags=["--cfg=troupemq_system_allocator","--cap-lints=allow"]'

build() {
  local tools list=${features# }
  read -r -a tools <<<"$BUILD_TOOLS $([[ $features != *kafka* ]] || echo "$KAFKA_TOOLS")"
  "$here/tools.sh" "${tools[@]}"
  CC=${CC:-${here%/.ci/setup}/.ci/cc} $CARGO build --profile fast --config "$flags" --bin troupemq --no-default-features \
    ${list:+--features "${list// /,}"}
}

# The program's error names the feature that it lacks. Other errors are left to `troupemq start`.
add_needed() {
  local file feature report
  for file; do
    if report=$(target/fast/troupemq config check "$file" 2>&1 >/dev/null); then continue; fi
    for feature in $optional; do
      if [[ $report == *"feature \`$feature\`"* ]]; then add "$feature"; fi
    done
  done
}

while true; do
  build
  built=$features
  add_needed "$@"
  [ "$features" != "$built" ] || break
  echo "The configuration needs more features, so the build continues with:$features"
done
