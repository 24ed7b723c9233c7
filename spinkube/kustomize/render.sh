#!/usr/bin/env bash
# Renders the kustomize bases from the chart: render.sh [FOLDER]. Needs helm.
set -euo pipefail
here=$(dirname "$0")
out=${1:-$here}

render() {
  local base=$1
  shift
  mkdir -p "$out/$base"
  {
    echo "# Rendered from the chart by \`cargo xtask manifests\`. Do not edit."
    helm template kgents "$here/../chart" --namespace kgents --kube-version 1.34.0 "$@"
  } >"$out/$base/rendered.yaml"
}

render crds --show-only templates/crds.yaml
render mesh --set crds.install=false
render spinkube --set crds.install=false,spinkube.enabled=true
