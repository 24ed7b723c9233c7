#!/usr/bin/env bash
# The programs that the production scenario needs besides those of ../node.sh.
#   tools.sh install   installs them with apt-get, micromamba, Go and pip; nothing else does
#   tools.sh check     exits with 77 if one is missing
set -euo pipefail
SCENARIO=$(realpath "$(dirname "${BASH_SOURCE[0]}")")
CACHE=${XDG_CACHE_HOME:-$HOME/.cache}/kgents
TRAEFIK=$CACHE/traefik-3.7.1
KUBE_ROUTER=$CACHE/kube-router-v2.12.1
export VENV=$CACHE/production-$({ python3 --version && cat "$SCENARIO/requirements.txt"; } 2>&1 | sha256sum | cut -c1-16)
export TRAEFIK

has_debian_packages() {
  for program in conntrack docker-registry ipset prometheus; do
    PATH=$PATH:/usr/sbin command -v $program >/dev/null || return
  done
  compgen -G '/usr/lib/postgresql/*/bin/postgres' >/dev/null
}

build_kube_router() {
  local package=github.com/cloudnativelabs/kube-router/v2/cmd/kube-router
  rm -rf "$KUBE_ROUTER" && mkdir -p "$KUBE_ROUTER" && cd "$KUBE_ROUTER"
  go mod init router 2>/dev/null
  go get -tool "$package@${KUBE_ROUTER##*-}" 2>get.log || { cat get.log >&2 && exit 1; }
  CGO_ENABLED=0 go build -o kube-router $package
}

install_scenario_tools() {
  "$SCENARIO/../node.sh" install
  has_debian_packages || DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends \
    conntrack docker-registry ipset postgresql prometheus >/dev/null
  [ -x "$TRAEFIK/bin/traefik" ] ||
    micromamba create -q -y -p "$TRAEFIK" -c conda-forge "traefik=${TRAEFIK##*-}" >/dev/null
  if [ ! -e "$VENV/installed" ]; then
    python3 -m venv --clear "$VENV"
    "$VENV/bin/pip" install -q --disable-pip-version-check -r "$SCENARIO/requirements.txt"
    touch "$VENV/installed"
  fi
  [ -x "$KUBE_ROUTER/kube-router" ] || (build_kube_router)
  "$SCENARIO/../spin-operator.sh" build
}

check_scenario_tools() {
  "$SCENARIO/../node.sh" check
  [ -c /dev/net/tun ] || { echo "it needs /dev/net/tun" >&2 && exit 77; }
  has_debian_packages && [ -x "$TRAEFIK/bin/traefik" ] && [ -e "$VENV/installed" ] &&
    [ -x "$KUBE_ROUTER/kube-router" ] && compgen -G "$CACHE/spin-operator-*/operator" >/dev/null ||
    { echo "its tools are not installed; run tests/cluster/production/tools.sh install" >&2 && exit 77; }
}

[ "${BASH_SOURCE[0]}" != "$0" ] || "${1}_scenario_tools"
