#!/usr/bin/env bash
# Puts the programs of the local Kubernetes cluster into DIRECTORY (about 0.8 GB), unless they are already there.
#
# usage: packages.sh DIRECTORY
set -euo pipefail

conda=(kubernetes-server=1.34.3 kubernetes-node=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16 coredns=1.8.4)
debian=(containerd runc containernetworking-plugins busybox-static)

target=${1:?usage: packages.sh DIRECTORY}
wanted="${conda[*]} ${debian[*]}"
[ "$(cat "$target/installed" 2>/dev/null)" != "$wanted" ] || exit 0

for program in micromamba apt-get dpkg-deb; do
  command -v "$program" >/dev/null && continue
  echo "packages.sh: $program is missing. The local cluster needs Debian and micromamba (https://mamba.readthedocs.io)." >&2
  exit 77
done

echo "Downloading into $target: $wanted"
rm -rf "$target/conda" "$target/debian" "$target/downloads"
mkdir -p "$target/downloads"
micromamba create --quiet --yes --override-channels --channel conda-forge --prefix "$target/conda" "${conda[@]}"

# Installing these packages would start services and could replace the containerd of a Docker engine.
download() { (cd "$target/downloads" && apt-get -qq -o APT::Sandbox::User=root download "${debian[@]}"); }
download || { apt-get -qq update && download; }
for package in "$target"/downloads/*.deb; do
  dpkg-deb --extract "$package" "$target/debian"
done
rm -r "$target/downloads"
echo "$wanted" >"$target/installed"
