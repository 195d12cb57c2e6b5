#!/usr/bin/env bash
# Checks that the sources have the version of a tag, and writes the release notes and the packaged chart to FOLDER.
# Publishes nothing. The packaged chart pulls its image from IMAGE.
#
# usage: .ci/release.sh TAG IMAGE FOLDER      (for example: v1.2.3 registry.example/troupemq target/dist)
set -euo pipefail

if [ $# != 3 ]; then
  echo "usage: release.sh TAG IMAGE FOLDER" >&2
  exit 2
fi
version=${1#v} image=$2 folder=$3
root=$(cd "$(dirname "$0")/.." && pwd)
status=0

# expect FILE TEXT [GREP OPTIONS...]
expect() {
  grep -q -F "${@:3}" -- "$2" "$root/$1" && return
  echo "release.sh: $1 lacks: $2" >&2
  status=1
}

expect Cargo.toml "version = \"$version\"" -x
expect Dockerfile "org.opencontainers.image.version=\"$version\""
expect k8s/helm/troupemq/Chart.yaml "appVersion: \"$version\""
expect k8s/base/statefulset.yaml "\"troupemq:$version\""
expect docs/kubernetes.md "troupemq:$version"
notes=$(awk -v version="$version" '/^## / { inside = $2 == version; next } inside' "$root/CHANGELOG.md")
if [ -z "$notes" ]; then
  echo "release.sh: CHANGELOG.md has no section: ## $version" >&2
  status=1
fi
[ "$status" = 0 ] || exit "$status"

mkdir -p "$folder"
# On GitHub's release page, a relative link must name the tag.
printf '%s\n' "${notes//'](docs/'/"](../../blob/$1/docs/"}" >"$folder/notes.md"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp -R "$root/k8s/helm/troupemq" "$work"
sed -i "s|^  repository: troupemq$|  repository: $image|" "$work/troupemq/values.yaml"
if ! helm template troupemq "$work/troupemq" | grep -F "$image:$version" >/dev/null; then
  echo "release.sh: the chart does not use $image:$version" >&2
  exit 1
fi
helm package "$work/troupemq" --destination "$folder"
