#!/usr/bin/env bash
# Installs a package from conda-forge into a folder of its own. Uses micromamba, mamba or conda if one is on the PATH,
# and otherwise rattler, the conda project's library, from PyPI. All of them verify the checksums in the channel's index.
#
# usage: conda.sh FOLDER PACKAGE=VERSION
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
folder=$(realpath -m "${1:?usage: conda.sh FOLDER PACKAGE=VERSION}")
package=${2:?usage: conda.sh FOLDER PACKAGE=VERSION}
rattler=${here%/.ci/setup}/.peers/rattler

install_with_rattler() {
  "$here/tools.sh" python3:python3 python3-venv:python3-venv || return
  if ! cmp -s "$here/requirements.txt" "$rattler/requirements.txt"; then
    python3 -m venv --clear "$rattler" &&
      "$rattler/bin/pip" install -q --disable-pip-version-check --only-binary :all: --require-hashes -r "$here/requirements.txt" &&
      cp "$here/requirements.txt" "$rattler" || return
  fi
  "$rattler/bin/python" -B "$here/conda_install.py" "$folder" "$package"
}

install_package() {
  local conda
  if conda=$(command -v micromamba || command -v mamba || command -v conda); then
    "$conda" create -q -y -p "$folder" --override-channels -c conda-forge "$package" >/dev/null
  else
    install_with_rattler
  fi
}

echo "Installing from conda-forge: $package in $1"
if ! install_package; then
  # A partial installation would count as complete in the next run.
  rm -rf "$folder"
  echo "Could not install $package from conda-forge" >&2
  exit 1
fi
