#!/usr/bin/env bash
# Checks the chart's values, and its admission policy in a cluster where the chart is installed.
set -euo pipefail
cd "$(dirname "$0")/../.."

# has TEXT PART...
has() {
  local part
  for part in "${@:2}"; do
    [[ $1 == *"$part"* ]] || { echo "expected $part in: ${1:0:3000}" >&2 && exit 1; }
  done
}
render() { helm template kgents spinkube/chart -n kgents --kube-version 1.36.0 --set crds.install=false "$@"; }
probed() { kubectl -n chart create -f tests/cluster/probed-pod.yaml --dry-run=server -o yaml; }

digest=sha256:$(printf '%064d' 0)
has "$(render --set enabled=true,global.a=b)" 'kind: MutatingAdmissionPolicy'
has "$(render --set "image.tag=1@$digest,image.digests.sidecar=$digest")" \
  "kgents:1@$digest\"" "kgents:1-sidecar@$digest" 'kgents:1-toolchain"'
has "$(render --set 'imagePullSecrets[0].name=login' -s templates/sidecar.yaml)" '/spec/imagePullSecrets/-' '"login"'
has "$(render --set 'mesh.listen=[::]:8420')" '"admin": "[::]:8421"' '--listen=[::]:8421' '--inbound=[::]:8423'
has "$(render --set nucleus.securityContext.runAsUser=1000680000)" '"runAsUser":1000680000'
has "$(render --set controller.priorityClassName=high,nucleus.podLabels.team=a,nucleus.serviceAccountAnnotations.role=b)" \
  'priorityClassName: "high"' 'team: a' '{"role":"b"}'
has "$(render --set mesh.sidecars.spiffe_socket=unix:///spiffe/spire-agent.sock,mesh.sidecars.accept_pod_ids=true \
  --set 'nucleus.volumes[0].name=spiffe,nucleus.volumes[0].csi.driver=csi.spiffe.io' \
  --set 'nucleus.volumeMounts[0].name=spiffe,nucleus.volumeMounts[0].mountPath=/spiffe')" \
  'unix:///spiffe/spire-agent.sock' 'driver: csi.spiffe.io' 'mountPath: /spiffe'
has "users: $(render --set platformAssignsUser=true | grep -c 65532)" 'users: 0'

upgrade=(helm upgrade kgents spinkube/chart -n kgents --dry-run=server --set mesh.trust_domain=other.example)
has "$("${upgrade[@]}" 2>&1)" 'set confirmTrustDomain=other.example'
"${upgrade[@]}" --set confirmTrustDomain=other.example >/dev/null

kubectl create namespace chart
trap 'kubectl delete namespace chart --wait=false' EXIT
kubectl label namespace chart kgents.io/inject=enabled
for _ in {1..60}; do [[ $(probed) == *kgents-sidecar* ]] && break || sleep 1; done
has "$(probed)" '--probe=app-startup=tcp://127.0.0.1:8080' '--probe=app-readiness=http://127.0.0.1:8080/ready?full=1' \
  'path: /probes/app-readiness' 'value: 55s' 'memory: 128Mi'
