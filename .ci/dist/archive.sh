#!/usr/bin/env bash
# Packs a built binary into a release archive and prints the archive's path.
#
# usage: .ci/dist/archive.sh PROGRAM FOLDER
set -euo pipefail

if [ $# != 2 ]; then
  echo "usage: archive.sh PROGRAM FOLDER" >&2
  exit 2
fi
program=$1
folder=$2
root=$(cd "$(dirname "$0")/../.." && pwd)
name="$("$program" version | tr ' ' -)-$(uname -m)-$(uname -s | tr '[:upper:]' '[:lower:]')"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
top=$work/$name

umask 022
mkdir -p "$top"/{bin,completions,config/cluster,docs,systemd} "$folder"
strip -o "$top/bin/troupemq" "$program"
"$program" completions bash >"$top/completions/troupemq.bash"
"$program" completions zsh >"$top/completions/_troupemq"
"$program" completions fish >"$top/completions/troupemq.fish"
cp "$root"/{LICENSE,README.md,CHANGELOG.md,ARCHITECTURE.md,CONTRIBUTING.md,SECURITY.md} "$top"
cp -R "$root"/docs/{*.md,*.png,commands,configuration,internals} "$top/docs"
cp "$root/config/dist/troupemq.service" "$top/systemd"
cp "$root/config/default.xml" "$top/config/config.xml"
# Files that the manual links to.
for file in benches/RESULTS.md benches/{clusters,storm}.svg compose.yaml config/default.xml config/container/config.xml \
  k8s/helm/troupemq/values{,-small}.yaml src/kubemq/grpc/proto/kubemq.proto; do
  install -D -m 644 "$root/$file" "$top/$file"
done
cp "$root"/config/cluster/{*.xml,run.sh} "$top/config/cluster"
cp -R "$root"/config/{examples,monitoring,rbac} "$top/config"

# Keys that certificate.sh made in a working copy must not be shipped.
tar -C "$work" --exclude tls.key --exclude tls.crt --owner 0 --group 0 --numeric-owner -czf "$folder/$name.tar.gz" "$name"
echo "$folder/$name.tar.gz"
