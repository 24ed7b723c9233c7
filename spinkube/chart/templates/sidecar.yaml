{{- define "kgents.sidecar" -}}
{{- $host := include "kgents.host" . -}}
name: kgents-sidecar
image: {{ include "kgents.image" (list . "sidecar") | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
# A native sidecar: it starts before the pod's containers, and ends after them.
restartPolicy: Always
args:
  - --server=http://kgents.{{ include "kgents.domain" . }}:8420
  - --token-file=/var/run/secrets/kgents.io/token
  - --mesh-key=$(KGENTS_MESH_KEY)
  - --admin={{ $host }}:8424
  - --inbound={{ $host }}:8423
env:
  - { name: KGENTS_MESH_KEY, value: "@meshKey" }
  - name: KGENTS_UPSTREAM
    valueFrom: { fieldRef: { fieldPath: "metadata.annotations['kgents.io/upstream']" } }
ports:
  - { name: kgents-mtls, containerPort: 8423 }
  - { name: kgents-admin, containerPort: 8424 }
startupProbe:
  httpGet: { path: /startupz, port: 8424 }
  periodSeconds: 1
  failureThreshold: 600
readinessProbe:
  httpGet: { path: /readyz, port: 8424 }
  periodSeconds: 2
  timeoutSeconds: 2
livenessProbe:
  httpGet: { path: /healthz, port: 8424 }
  timeoutSeconds: 5
  failureThreshold: 6
lifecycle:
  preStop:
    exec:
      command: [/usr/local/bin/kgents-sidecar, --pre-stop, --admin, "{{ ternary "[::1]" "127.0.0.1" (eq $host "[::]") }}:8424"]
terminationMessagePolicy: FallbackToLogsOnError
resources: {{ merge (include "kgents.resources" (list "sidecar.resources" .Values.sidecar.resources) | fromJson) (dict "requests" dict "limits" dict) | toJson }}
{{- $security := include "kgents.containerSecurity" . | fromYaml }}
{{- $own := include "kgents.securityContext" (list . .Values.sidecar (list "runAsUser" "runAsGroup")) | fromJson }}
securityContext: {{ mergeOverwrite $security $own | toJson }}
volumeMounts:
  - { name: kgents-data, mountPath: /var/lib/kgents }
  - { name: kgents-token, mountPath: /var/run/secrets/kgents.io, readOnly: true }
{{- end }}

{{- /* A value as a CEL literal. Maps and lists may mix types only as `dyn`. */}}
{{- define "kgents.cel" -}}
{{- if kindIs "map" . -}}
{ {{- range $index, $key := keys . | sortAlpha }}{{ if $index }}, {{ end }}{{ quote $key }}: dyn({{ include "kgents.cel" (get $ $key) }}){{ end -}} }
{{- else if kindIs "slice" . -}}
[{{ range $index, $item := . }}{{ if $index }}, {{ end }}{{ include "kgents.cel" $item }}{{ end }}]
{{- else -}}
{{ toJson . | replace "\"@meshKey\"" "params.spec.key" }}
{{- end -}}
{{- end }}

{{- $container := include "kgents.sidecar" . | fromYaml }}
{{- $token := dict "serviceAccountToken" (dict "audience" "kgents" "path" "token") }}
{{- $data := merge (dict "name" "kgents-data") (.Values.sidecar.dataVolume | default (dict "emptyDir" dict)) }}
{{- $probes := dict "startupProbe" "startup" "readinessProbe" "readiness" "livenessProbe" "liveness" }}
{{- $volumes := list $data (dict "name" "kgents-token" "projected" (dict "sources" (list $token))) }}
---
# What `kgents inject` adds to pods. The nucleus adds `meshKey`, and `adminTrust` for the controller.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "kgents.metadata" (list . "kgents-sidecar") | nindent 2 }}
data:
  container: {{ toJson $container | quote }}
  volumes: {{ toJson $volumes | quote }}
  imagePullSecrets: {{ toJson (.Values.imagePullSecrets | default list) | quote }}
{{- with and .Values.sidecar.inject (include "kgents.admissionVersion" .) }}
---
# The policy's parameter, which the nucleus creates. It is not a ConfigMap, because an API server stops
# watching a built-in kind for good once its last policy is deleted (kubernetes/kubernetes#130887).
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshkeys.injection.kgents.io
  annotations: { helm.sh/resource-policy: keep }
spec:
  group: injection.kgents.io
  scope: Namespaced
  names: { kind: MeshKey, plural: meshkeys, singular: meshkey }
  versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          description: The public key with which injected sidecars verify the nucleus.
          type: object
          required: [spec]
          properties:
            spec: { type: object, required: [key], properties: { key: { type: string } } }
---
apiVersion: {{ . }}
kind: MutatingAdmissionPolicy
metadata:
  name: kgents-sidecar
spec:
  failurePolicy: Fail
  reinvocationPolicy: Never
  paramKind: { apiVersion: injection.kgents.io/v1, kind: MeshKey }
  matchConstraints:
    namespaceSelector:
      matchLabels: { kgents.io/inject: enabled }
      # The nucleus cannot wait for a sidecar that waits for it.
      matchExpressions:
        - { key: kubernetes.io/metadata.name, operator: NotIn, values: [{{ quote $.Release.Namespace }}] }
    objectSelector:
      matchExpressions:
        - { key: kgents.io/inject, operator: NotIn, values: [disabled] }
    resourceRules:
      - { apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods] }
  matchConditions:
    - name: has-no-sidecar
      expression: "!object.spec.?initContainers.orValue([]).exists(one, one.name == 'kgents-sidecar')"
    # On the host's network, every process could act as the agent.
    - name: has-its-own-network
      expression: "!object.spec.?hostNetwork.orValue(false)"
  # `kgents inject` makes the same changes.
  variables:
    - name: annotations
      expression: "object.metadata.?annotations.orValue({})"
    - name: grace
      expression: "object.spec.?terminationGracePeriodSeconds.orValue(30)"
    - name: forwardsProbes
      expression: >-
        variables.annotations[?"kgents.io/upstream"].orValue("") != ""
        && variables.annotations[?"kgents.io/forward-probes"].orValue("") != "false"
    {{- range $field, $kind := $probes }}
    - name: {{ $kind }}
      expression: >-
        object.spec.containers.transformList(index, one,
        variables.forwardsProbes && (one.?{{ $field }}.httpGet.hasValue() || one.?{{ $field }}.tcpSocket.hasValue()), {
        "path": dyn("/spec/containers/" + string(index) + "/{{ $field }}"),
        "name": dyn(one.name + "-{{ $kind }}"),
        "ports": dyn(one.?ports.orValue([])),
        "isHttp": dyn(has(one.{{ $field }}.httpGet)),
        "action": has(one.{{ $field }}.httpGet) ? dyn(one.{{ $field }}.httpGet) : dyn(one.{{ $field }}.tcpSocket)})
    {{- end }}
    - name: probes
      expression: >-
        (variables.startup + variables.readiness + variables.liveness)
        .filter(one, one.action.?host.orValue("") == "" && size(one.action.?httpHeaders.orValue([])) == 0)
        .map(one, {"probe": dyn(one), "ports": type(one.action.port) == string
        ? dyn(one.ports.filter(port, port.?name.orValue("") == one.action.port).map(port, port.containerPort))
        : dyn([one.action.port])})
        .filter(one, size(one.ports) > 0 && one.ports[0] != 8424)
  mutations:
    - patchType: JSONPatch
      jsonPatch:
        expression: >-
          (has(object.spec.initContainers) ? [] : [JSONPatch{op: "add", path: "/spec/initContainers", value: []}])
          + (has(object.spec.volumes) ? [] : [JSONPatch{op: "add", path: "/spec/volumes", value: []}])
          + [JSONPatch{op: "add", path: "/spec/initContainers/0", value: {{ include "kgents.cel" $container }}}]
          {{- range $volumes }}
          + (object.spec.?volumes.orValue([]).exists(one, one.name == {{ quote .name }}) ? []
          : [JSONPatch{op: "add", path: "/spec/volumes/-", value: {{ include "kgents.cel" . }}}])
          {{- end }}
          {{- range $resource := list "cpu" "memory" }}
          {{- range $bound := list "request" "limit" }}
          {{- $key := printf "kgents.io/sidecar-%s-%s" $resource $bound | quote }}
          + ({{ $key }} in variables.annotations
          ? [JSONPatch{op: "add", path: "/spec/initContainers/0/resources/{{ $bound }}s/{{ $resource }}", value: variables.annotations[{{ $key }}]}] : [])
          {{- end }}
          {{- end }}
          + [JSONPatch{op: "add", path: "/spec/initContainers/0/env/-", value: {"name": "KGENTS_DRAIN_TIMEOUT", "value":
          string(variables.annotations[?"kgents.io/drain-timeout"].orValue(string(variables.grace > 5 ? variables.grace - 5 : 1) + "s"))}}]
          + variables.probes.map(one, JSONPatch{op: "add", path: "/spec/initContainers/0/args/-", value:
          "--probe=" + string(one.probe.name) + "="
          + (one.probe.isHttp ? string(one.probe.action.?scheme.orValue("HTTP")).lowerAscii() : "tcp")
          + "://127.0.0.1:" + string(one.ports[0])
          + (one.probe.isHttp && !string(one.probe.action.?path.orValue("")).startsWith("/") ? "/" : "")
          + string(one.probe.action.?path.orValue(""))})
          + variables.probes.filter(one, !one.probe.isHttp).map(one, JSONPatch{op: "remove", path: string(one.probe.path) + "/tcpSocket"})
          + variables.probes.map(one, JSONPatch{op: "add", path: string(one.probe.path) + "/httpGet", value:
          {"path": dyn("/probes/" + string(one.probe.name)), "port": dyn(8424)}})
          + (has(object.metadata.annotations) ? [] : [JSONPatch{op: "add", path: "/metadata/annotations", value: {}}])
          + ("cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" in variables.annotations ? []
          : [JSONPatch{op: "add", path: "/metadata/annotations/cluster-autoscaler.kubernetes.io~1safe-to-evict-local-volumes", value: "kgents-data"}])
          {{- with $.Values.imagePullSecrets }}
          + (has(object.spec.imagePullSecrets) ? [] : [JSONPatch{op: "add", path: "/spec/imagePullSecrets", value: []}])
          {{- range . }}
          + (object.spec.?imagePullSecrets.orValue([]).exists(one, one.?name.orValue("") == {{ quote .name }}) ? []
          : [JSONPatch{op: "add", path: "/spec/imagePullSecrets/-", value: {{ include "kgents.cel" . }}}])
          {{- end }}
          {{- end }}
---
apiVersion: {{ . }}
kind: MutatingAdmissionPolicyBinding
metadata:
  name: kgents-sidecar
spec:
  policyName: kgents-sidecar
  paramRef: { name: kgents-sidecar, namespace: {{ quote $.Release.Namespace }}, parameterNotFoundAction: Deny }
{{- end }}
