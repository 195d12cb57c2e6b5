#!/usr/bin/env bash
# Links helm and kubectl into DIRECTORY/bin. Takes each from the PATH if it is recent enough, and otherwise from conda-forge.
#
# usage: tools.sh DIRECTORY
set -euo pipefail
mkdir -p "${1:?usage: tools.sh DIRECTORY}/bin"
directory=$(cd "$1" && pwd)

# provide PROGRAM OLDEST_VERSION CONDA_PACKAGE VERSION_ARGUMENTS...
provide() {
  local program=$1 oldest=$2 package=$3 path version
  shift 3
  if path=$(command -v "$program") && [[ $(KUBECONFIG=/dev/null "$path" "$@") =~ v([0-9]+\.[0-9]+) ]]; then
    version=${BASH_REMATCH[1]}
    if printf '%s\n' "$oldest" "$version" | sort --check=quiet --version-sort; then
      ln -sf "$path" "$directory/bin/$program"
      return
    fi
  fi
  "$(dirname "$0")/../../../.ci/setup/conda.sh" "$directory/$program" "$package"
  ln -sf "../$program/bin/$program" "$directory/bin/$program"
}

# The tests match the schema errors of helm 3.19 and later.
provide helm 3.19 kubernetes-helm=4.2.0 version --short
provide kubectl 1.30 kubernetes-client=1.34.3 version --client
