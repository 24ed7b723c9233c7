#!/usr/bin/env bash
# Starts two Kubernetes clusters with a wide-area link between them, and runs the production scenario:
#   run.sh IMAGE_ARCHIVE KGENTS
#
#   us-1 10.79.1.1 ┐                                                  ┌ eu-1 10.79.2.1
#   us-2 10.79.1.2 ┴ bridge `us` ── link.py: delay and loss ── bridge `eu`
#
# Each node has namespaces of its own. The bridges, the callers and the image registry are in an outer
# set of namespaces, which ends with this script. Both clusters use the same pod and Service addresses.
# Where it cannot run, it prints why and exits with 77.
set -euo pipefail
source "$(dirname "$0")/tools.sh"
source "$SCENARIO/../node.sh"

declare -A NETWORKS=([us]=10.79.1 [eu]=10.79.2)
NODES=(us-1 us-2 eu-1)
CLUSTER_PODS=10.77.0.0/16
ETCD_HEARTBEAT_MS=200
POD_SYNC_SECONDS=30
ISOLATED=(unshare --net --mount --pid --uts --ipc --fork --kill-child --mount-proc)

# The pods of the scenario mount the machine's /usr, so their image holds only links into it.
import_host_image() {
  mkdir -p host/rootfs/{etc,tmp,usr} && chmod 1777 host/rootfs/tmp
  for folder in bin lib lib64; do ln -s usr/$folder host/rootfs/$folder; done
  cp /etc/{passwd,group} host/rootfs/etc
  tar -C host/rootfs -cf host/rootfs.tar .
  printf '{"os":"linux","architecture":"%s","config":{"Env":["PATH=/usr/bin"]},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
    "$(dpkg --print-architecture)" "$(sha256sum <host/rootfs.tar | cut -d' ' -f1)" >host/image.json
  echo '[{"RepoTags":["test.invalid/host:1"],"Config":"image.json","Layers":["rootfs.tar"]}]' >host/manifest.json
  tar -C host -c manifest.json image.json rootfs.tar | ctr -n k8s.io images import - >/dev/null
}

# Gives the images the name in the production values, and a second tag to upgrade to.
tag_images() {
  local image name
  for image in $(ctr -n k8s.io images list -q | grep '^kgents.invalid/'); do
    name=registry.example.com/team/${image#*/}
    ctr -n k8s.io images tag "$image" "$name" "$(sed -E 's/:[0-9.]+/:next/' <<<"$name")" >/dev/null
  done
}

join_network() {
  local network=${NETWORKS[$CONTEXT]} other
  nsenter --net="$WORK/outer.net" ip link add "$NODE_NAME" type veth peer eth0 netns /proc/$$/ns/net
  nsenter --net="$WORK/outer.net" ip link set "$NODE_NAME" master "$CONTEXT" up
  ip address add "$NODE_IP/24" dev eth0
  ip link set eth0 up
  ip route add default via "$network.254"
  for other in "${NODES[@]}"; do
    [[ $other == "$CONTEXT"-* && $other != "$NODE_NAME" ]] || continue
    ip route add "10.77.${other#*-}.0/24" via "$network.${other#*-}"
  done
  iptables -t nat -A POSTROUTING -s "$PODS" ! -d $CLUSTER_PODS -o eth0 -j MASQUERADE
}

# run_node NAME IMAGE_ARCHIVE
run_node() {
  NODE_NAME=$1
  CONTEXT=${1%-*}
  NODE_IP=${NETWORKS[$CONTEXT]}.${1#*-}
  PODS=10.77.${1#*-}.0/24
  export NODE_DIR=$WORK/$1 KUBECONFIG=$WORK/$CONTEXT-1/kubeconfig
  cd "$NODE_DIR"
  prepare_namespaces
  join_network
  if [[ $1 == *-1 ]]; then
    start_control_plane
    "$SCENARIO/../spin-operator.sh" run &>spin-operator.log &
  fi
  await 180 kubectl get --raw /readyz
  start_node "$2"
  import_host_image
  tag_images
  # It enforces NetworkPolicies, and does nothing else.
  daemon "$KUBE_ROUTER/kube-router" --kubeconfig "$KUBECONFIG" --hostname-override "$1" --run-firewall \
    --run-router=false --run-service-proxy=false --enable-cni=false --service-cluster-ip-range $SERVICES
  touch ready
  wait
}

create_network() {
  local cluster network
  ip link set lo up
  touch outer.net && mount --bind /proc/self/ns/net outer.net
  sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.{all,default}.rp_filter=0
  ip tuntap add wan mode tun
  ip link set wan up
  ip route add default dev wan table 100
  echo "127.0.0.1 localhost"$'\n'"${NETWORKS[us]}.254 registry.example.com" >hosts
  for cluster in us eu; do
    network=${NETWORKS[$cluster]}
    ip link add $cluster type bridge
    ip address add "$network.254/24" dev $cluster
    ip link set $cluster up
    # The addresses of the two LoadBalancer Services.
    ip route add "$network.128/31" via "$network.1"
    echo "$network.128 mesh.$cluster.example.com"$'\n'"$network.129 federation.$cluster.example.com" >>hosts
    ip rule add iif $cluster to "$network.0/24" lookup main priority 100
    ip rule add iif $cluster lookup 100 priority 200
  done
  mount --bind hosts /etc/hosts
}

case $1 in
--node) run_node "${@:2}" ;;
--inside)
  cd "$WORK"
  create_network
  for node in "${NODES[@]}"; do
    mkdir "$node"
    "${ISOLATED[@]}" "$SCENARIO/run.sh" --node "$node" "$2" &>"$node.log" &
  done
  for node in "${NODES[@]}"; do await 600 test -e "$node/ready"; done
  export KUBECONFIG=$WORK/us-1/kubeconfig:$WORK/eu-1/kubeconfig PYTHONDONTWRITEBYTECODE=1
  # The callers get a share of the processors, as each daemon does.
  setsid --wait "$VENV/bin/python" -u "$SCENARIO/main.py" --kgents "$3"
  ;;
*)
  check_scenario_tools
  WORK=$(mktemp -d)
  export WORK
  # Pods that do not run as root mount folders from it.
  chmod 755 "$WORK"
  trap 'rm -rf "$WORK"' EXIT
  # The signal ends the clusters also if this script is killed.
  setpriv --pdeathsig KILL "${ISOLATED[@]}" "$SCENARIO/run.sh" --inside "$(realpath "$1")" "$(realpath "$2")"
  ;;
esac
