#!/usr/bin/env bash
# spin-operator 0.6.1 for the cluster of node.sh.
#   spin-operator.sh build   builds it once, with Go; outside the cluster, which has no network
#   spin-operator.sh run     installs its CRDs and webhooks, and runs it on the node
set -euo pipefail
MODULE=github.com/spinkube/spin-operator
VERSION=v0.6.1
CACHE=${XDG_CACHE_HOME:-$HOME/.cache}/kgents/spin-operator-$VERSION

if [ "$1" = build ]; then
  [ ! -x "$CACHE/operator" ] || exit 0
  rm -rf "$CACHE" && mkdir -p "$CACHE" && cd "$CACHE"
  go mod init operator 2>/dev/null
  go get -tool $MODULE/cmd@$VERSION 2>get.log || { cat get.log >&2 && exit 1; }
  config=$(go list -m -f '{{.Dir}}' $MODULE)/config
  cp -r --no-preserve=mode "$config/crd/bases" crds
  cp --no-preserve=mode "$config/webhook/manifests.yaml" webhooks.yaml
  exec go build -o operator $MODULE/cmd
fi

cd "$NODE_DIR"
kubectl apply --server-side -f "$CACHE/crds"
kubectl wait --for condition=Established -f "$CACHE/crds"
# Its webhooks are reached on the node instead of through a Service.
sed -E -e '/^ +(service:|name: webhook-service|namespace: system)$/d' \
  -e "s#^ +path: (/.*)#    url: https://$NODE_IP:9443\\1\\n    caBundle: $(base64 -w0 ca.crt)#" \
  "$CACHE/webhooks.yaml" | kubectl apply -f -
mkdir -p k8s-webhook-server/serving-certs
cp tls.crt tls.key k8s-webhook-server/serving-certs/
TMPDIR=$NODE_DIR exec "$CACHE/operator" --enable-webhooks
