#!/usr/bin/env bash
# Runs a command on a one-node Kubernetes cluster with real pods, without Docker:
#   node.sh install                   installs its tools with apt-get and micromamba; nothing else does
#   node.sh check                     only checks that this machine can run it
#   node.sh IMAGE_ARCHIVE COMMAND...  with /dev/null for the archive, the node starts without images
# The cluster lives in network, mount and PID namespaces of its own and ends with the command.
# It writes to no cgroup, so resource limits are not enforced; nor are NetworkPolicies.
# production/run.sh uses its functions for clusters of several nodes.
# Needs root on Debian. Where it cannot run, it prints why and exits with 77.
set -euo pipefail

KUBERNETES=1.34.3
TOOLS=${XDG_CACHE_HOME:-$HOME/.cache}/kgents/cluster-$KUBERNETES
export PATH=$TOOLS/debian/usr/bin:$TOOLS/conda/bin:$PATH:/usr/sbin
export NODE_IP=10.77.0.1
NODE_NAME=node
CONTEXT=test
# The addresses of this node's pods, and of the pods of all nodes.
PODS=10.77.0.0/24
CLUSTER_PODS=$PODS
SERVICES=10.78.0.0/24
# Short periods make a test faster, and cost processor time for each node and pod.
ETCD_HEARTBEAT_MS=20
POD_SYNC_SECONDS=3

unsupported() { echo "$1" >&2 && exit 77; }

# await SECONDS COMMAND...
await() {
  local deadline=$((SECONDS + $1))
  shift
  until "$@" &>/dev/null; do
    ((SECONDS < deadline)) || { echo "timed out waiting for: $*" && tail -n 15 ./*.log && exit 1; } >&2
    sleep 0.25
  done
}

# daemon NAME ARGUMENTS...
# The kernel shares the processors between sessions, so busy pods do not starve a daemon that has its own.
daemon() { setsid "$@" &>"${1##*/}.log" & }

has_system_packages() {
  for program in ip iptables openssl; do command -v $program >/dev/null || return; done
  for library in libseccomp.so.2 libyajl.so.2; do ldconfig -p | grep $library >/dev/null || return; done
}

install_tools() {
  for program in apt-get micromamba; do
    command -v $program >/dev/null || unsupported "installing its tools needs $program"
  done
  if ! has_system_packages; then
    apt-get update -q >/dev/null
    DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends \
      iproute2 iptables libseccomp2 libyajl2 openssl >/dev/null 2>&1
  fi
  [ ! -e "$TOOLS/installed" ] || return 0
  rm -rf "$TOOLS" && mkdir -p "$TOOLS/packages"
  if [ "$(uname -m)" = aarch64 ]; then
    micromamba create -q -y -p "$TOOLS/conda" -c conda-forge kubernetes-helm coredns >/dev/null
    # conda-forge has Kubernetes for ARM only from 1.36.
    for program in kubectl kubelet kube-{apiserver,controller-manager,proxy,scheduler}; do
      local url=https://dl.k8s.io/release/v$KUBERNETES/bin/linux/arm64/$program file=$TOOLS/conda/bin/$program
      curl -fsSL --retry 5 -o "$file" "$url"
      echo "$(curl -fsSL --retry 5 "$url.sha256")  $file" | sha256sum --check --strict --quiet
      chmod +x "$file"
    done
  else
    micromamba create -q -y -p "$TOOLS/conda" -c conda-forge \
      kubernetes-{server,client,node}=$KUBERNETES kubernetes-helm coredns >/dev/null
  fi
  apt-get update -q >/dev/null
  # Unpacked, not installed: their packages would start services.
  (cd "$TOOLS/packages" && apt-get download -qq busybox-static containerd containernetworking-plugins crun etcd-server 2>/dev/null)
  for package in "$TOOLS"/packages/*.deb; do dpkg-deb --extract "$package" "$TOOLS/debian"; done
  rm -r "$TOOLS/packages" && touch "$TOOLS/installed"
}

prepare_namespaces() {
  hostname $NODE_NAME
  mount --make-rprivate /
  mount --make-rshared /
  if mountpoint -q /sys/fs/cgroup/unified; then umount /sys/fs/cgroup/unified; fi
  for cgroup in $(findmnt -rn -t cgroup,cgroup2 -o TARGET); do mount -o remount,bind,ro "$cgroup"; done
  for folder in /run /var/lib /var/log; do
    mkdir -p "root$folder" && mount --bind "root$folder" $folder
  done
  # The kubelet would set these for the whole machine. It reads them from files instead.
  while read -r name value; do
    echo "$value" >"root/${name##*/}" && mount --bind "root/${name##*/}" "/proc/sys/$name"
  done <<<$'vm/overcommit_memory 1\nkernel/panic 10\nkernel/panic_on_oops 1'
  ip link set lo up
  ip link add pods type bridge
  ip address add "${PODS%0/*}1/24" dev pods
  ip link set pods up
  ip route add $SERVICES dev pods
}

start_control_plane() {
  local key=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2)
  local leaf=(-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE)
  {
    openssl req -x509 "${key[@]}" -subj /CN=test-ca -keyout ca.key -out ca.crt
    # Also for a registry and spin-operator's webhook, which listen on the node.
    openssl req -x509 "${key[@]}" "${leaf[@]}" -subj /CN=node -keyout tls.key -out tls.crt \
      -addext "subjectAltName=IP:$NODE_IP,IP:${SERVICES%0/*}1,DNS:kubernetes.default.svc"
    openssl req -x509 "${key[@]}" "${leaf[@]}" -subj /CN=ada/O=system:masters -keyout ada.key -out ada.crt
    openssl genrsa -out accounts.key 2048
  } 2>openssl.log
  {
    kubectl config set-cluster $CONTEXT --server https://$NODE_IP:6443 --certificate-authority ca.crt --embed-certs
    kubectl config set-credentials ada@$CONTEXT --client-certificate ada.crt --client-key ada.key --embed-certs
    kubectl config set-context $CONTEXT --cluster $CONTEXT --user ada@$CONTEXT
    kubectl config use-context $CONTEXT
  } >/dev/null
  daemon etcd --data-dir etcd --heartbeat-interval $ETCD_HEARTBEAT_MS --election-timeout $((10 * ETCD_HEARTBEAT_MS))
  daemon kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $NODE_IP \
    --service-cluster-ip-range $SERVICES --authorization-mode RBAC --client-ca-file ca.crt \
    --tls-cert-file tls.crt --tls-private-key-file tls.key --kubelet-preferred-address-types InternalIP \
    --feature-gates MutatingAdmissionPolicy=true --runtime-config admissionregistration.k8s.io/v1beta1=true \
    --service-account-issuer https://kubernetes.default.svc \
    --service-account-key-file accounts.key --service-account-signing-key-file accounts.key
  await 120 kubectl get --raw /readyz
  daemon kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false \
    --root-ca-file ca.crt --service-account-private-key-file accounts.key --pvclaimbinder-sync-period 1s
  daemon kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false
}

# The sandbox image of pods: a process that sleeps.
import_pause_image() {
  mkdir -p pause/rootfs && cp "$TOOLS/debian/bin/busybox" pause/rootfs/sleep
  tar -C pause/rootfs -cf pause/rootfs.tar sleep
  printf '{"os":"linux","architecture":"%s","config":{"User":"65535","Entrypoint":["/sleep","86400"]},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
    "$(dpkg --print-architecture)" "$(sha256sum <pause/rootfs.tar | cut -d' ' -f1)" >pause/image.json
  echo '[{"RepoTags":["test.invalid/pause:1"],"Config":"image.json","Layers":["rootfs.tar"]}]' >pause/manifest.json
  tar -C pause -c manifest.json image.json rootfs.tar | ctr -n k8s.io images import - >/dev/null
}

start_node() {
  mkdir cni
  cat >cni/pods.conflist <<EOF
{"name": "pods", "cniVersion": "1.0.0", "plugins": [{
  "type": "bridge", "bridge": "pods", "isDefaultGateway": true, "hairpinMode": true,
  "ipam": {"type": "host-local", "subnet": "$PODS"}}]}
EOF
  printf '#!/bin/sh\nexec crun --cgroup-manager disabled "$@"\n' >crun-without-cgroups
  chmod +x crun-without-cgroups
  cat >containerd.toml <<EOF
version = 2
[plugins."io.containerd.grpc.v1.cri"]
disable_apparmor = true
disable_cgroup = true
restrict_oom_score_adj = true
sandbox_image = "test.invalid/pause:1"
cni.bin_dir = "$TOOLS/debian/usr/lib/cni"
cni.conf_dir = "$PWD/cni"
containerd.runtimes.runc.runtime_type = "io.containerd.runc.v2"
containerd.runtimes.runc.options.BinaryName = "$PWD/crun-without-cgroups"
EOF
  # It trusts the cluster's CA, for a registry on the node.
  SSL_CERT_FILE=$PWD/ca.crt daemon containerd --config containerd.toml --root "$PWD/containerd"
  await 60 ctr version
  import_pause_image
  [ "$1" = /dev/null ] || ctr -n k8s.io images import "$1" >/dev/null
  # Resizing pods in place makes a kubelet without cgroups panic.
  cat >kubelet.json <<EOF
{"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
 "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock",
 "clusterDNS": ["$NODE_IP"], "clusterDomain": "cluster.local", "resolvConf": "",
 "authentication": {"anonymous": {"enabled": true}, "webhook": {"enabled": false}},
 "authorization": {"mode": "AlwaysAllow"},
 "cgroupsPerQOS": false, "enforceNodeAllocatable": [], "oomScoreAdj": 0,
 "featureGates": {"InPlacePodVerticalScaling": false},
 "protectKernelDefaults": true, "failSwapOn": false,
 "evictionHard": {}, "imageGCHighThresholdPercent": 100, "syncFrequency": "${POD_SYNC_SECONDS}s"}
EOF
  daemon kubelet --config kubelet.json --kubeconfig "$KUBECONFIG" --node-ip $NODE_IP
  daemon kube-proxy --kubeconfig "$KUBECONFIG" --cluster-cidr $CLUSTER_PODS --oom-score-adj 0 \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-close-wait 0 --conntrack-tcp-timeout-established 0
  cat >Corefile <<EOF
cluster.local:53 {
  bind $NODE_IP
  kubernetes cluster.local {
    kubeconfig $KUBECONFIG $CONTEXT
  }
}
example.com:53 {
  bind $NODE_IP
  hosts
}
EOF
  daemon coredns
  await 120 kubectl wait node/$NODE_NAME --for condition=Ready --timeout 1s
  await 60 kubectl get serviceaccount default
}

# There is no provisioner, so the cluster gets the one volume that the chart needs.
create_volume() {
  mkdir volume
  kubectl apply -f - >/dev/null <<EOF
apiVersion: v1
kind: PersistentVolume
metadata: { name: data }
spec:
  accessModes: [ReadWriteOnce]
  capacity: { storage: 10Gi }
  local: { path: "$PWD/volume" }
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions: [{ key: kubernetes.io/hostname, operator: Exists }]
EOF
}

[ "${BASH_SOURCE[0]}" = "$0" ] || return 0

if [ -z "${NODE_DIR:-}" ]; then
  [ "$(id -u)" = 0 ] || unsupported "it needs root"
  for program in setpriv unshare; do
    command -v $program >/dev/null || unsupported "it needs $program"
  done
  isolated=(unshare --net --mount --pid --uts --ipc --fork --kill-child --mount-proc)
  "${isolated[@]}" true 2>/dev/null || unsupported "this machine allows no namespaces"
  if [ "$1" = install ]; then
    install_tools
    exit
  fi
  has_system_packages && [ -e "$TOOLS/installed" ] ||
    unsupported "Kubernetes and its tools are not installed; run tests/cluster/node.sh install, which uses apt-get"
  "${isolated[@]}" sh -c 'ip link add probe type bridge && iptables -t nat -L' &>/dev/null ||
    unsupported "the kernel has no bridges or no iptables"
  [ "$1" != check ] || exit 0
  NODE_DIR=$(mktemp -d)
  export NODE_DIR KUBECONFIG=$NODE_DIR/kubeconfig
  trap 'rm -rf "$NODE_DIR"' EXIT
  # The signal ends the cluster also if this script is killed.
  setpriv --pdeathsig KILL "${isolated[@]}" "$0" "$(realpath "$1")" "${@:2}"
  exit
fi

pushd "$NODE_DIR" >/dev/null
prepare_namespaces
ip route add default dev pods
start_control_plane
start_node "$1"
create_volume
popd >/dev/null
"${@:2}"
