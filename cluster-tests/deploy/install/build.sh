#!/usr/bin/env bash
# Installs the committed source with `cargo install`, from git and from packaged crates, into FOLDER/{git,package}/bin.
# Both builds run outside the checkout and without the lock file, as a user's would. A warning of either build is an error.
# A release archive of the first is unpacked into FOLDER/archive.
#
# usage: cluster-tests/deploy/install/build.sh FOLDER [OPTIONS OF CARGO INSTALL]
set -euo pipefail

root=$(cd "$(dirname "$0")/../../.." && pwd)
mkdir -p "$1"
folder=$(cd "$1" && pwd)
shift
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
# One target folder, so that the dependencies are built once.
export CARGO_TARGET_DIR=$folder/target

# Looks for warnings of the compiler, of build scripts and about future compilers. Cargo's own can concern the network or the PATH.
install_without_warnings() {
  cargo install --force --color never "$@" 2>&1 | tee install.log
  if grep -E '^warning: (.* generated [0-9]+ warning|[^ ]+@[0-9][^ ]*: |.* future version of Rust)' install.log >&2; then
    echo "build.sh: the build with the newest dependencies has warnings; see above" >&2
    exit 1
  fi
}

install_without_warnings --git "file://$root" --root "$folder/git" "$@"

archive=$("$root/.ci/dist/archive.sh" "$folder/git/bin/troupemq" "$folder")
rm -rf "$folder/archive"
mkdir "$folder/archive"
tar --strip-components 1 -xzf "$archive" -C "$folder/archive"

git clone --quiet "$root" clone
rm -rf "$CARGO_TARGET_DIR/package"
(cd clone && cargo package --workspace --no-verify)
rm -rf clone
patches=()
for crate in "$CARGO_TARGET_DIR"/package/troupemq-[a-z]*.crate; do
  tar -xzf "$crate"
  unpacked=$(basename "$crate" .crate)
  patches+=(--config "patch.crates-io.${unpacked%-*}.path='$work/$unpacked'")
done
tar -xzf "$CARGO_TARGET_DIR"/package/troupemq-[0-9]*.crate
install_without_warnings --path troupemq-[0-9]* --root "$folder/package" "${patches[@]}" "$@"
