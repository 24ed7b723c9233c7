{{- define "kgents.sidecar" -}}
name: kgents-sidecar
image: {{ include "kgents.image" . }}-sidecar
imagePullPolicy: {{ .Values.image.pullPolicy }}
# A native sidecar: it starts before the pod's containers, and ends after them.
restartPolicy: Always
args:
  - --server=http://kgents.{{ include "kgents.domain" . }}:8420
  - --token-file=/var/run/secrets/kgents.io/token
  - --mesh-key=$(KGENTS_MESH_KEY)
  - --admin=0.0.0.0:8424
env:
  - { name: KGENTS_MESH_KEY, value: "@meshKey" }
  - name: KGENTS_UPSTREAM
    valueFrom: { fieldRef: { fieldPath: "metadata.annotations['kgents.io/upstream']" } }
ports:
  - { name: kgents-mtls, containerPort: 8423 }
  - { name: kgents-admin, containerPort: 8424 }
startupProbe:
  httpGet: { path: /readyz, port: 8424 }
  periodSeconds: 1
  failureThreshold: 600
terminationMessagePolicy: FallbackToLogsOnError
resources: {{ toJson .Values.sidecar.resources }}
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  seccompProfile: { type: RuntimeDefault }
  {{- include "kgents.containerSecurity" . | nindent 2 }}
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
{{ toJson . | replace "\"@meshKey\"" "params.data.meshKey" }}
{{- end -}}
{{- end }}

{{- $container := include "kgents.sidecar" . | fromYaml }}
{{- $token := dict "serviceAccountToken" (dict "audience" "kgents" "path" "token") }}
{{- $volumes := list (dict "name" "kgents-data" "emptyDir" dict) (dict "name" "kgents-token" "projected" (dict "sources" (list $token))) }}
---
# What `kgents inject` adds to pods. The nucleus adds the key `meshKey`.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "kgents.metadata" (list . "kgents-sidecar") | nindent 2 }}
data:
  container: {{ toJson $container | quote }}
  volumes: {{ toJson $volumes | quote }}
{{- with include "kgents.admissionVersion" . }}
---
apiVersion: {{ . }}
kind: MutatingAdmissionPolicy
metadata:
  name: kgents-sidecar
spec:
  failurePolicy: Fail
  reinvocationPolicy: Never
  paramKind: { apiVersion: v1, kind: ConfigMap }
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
---
apiVersion: {{ . }}
kind: MutatingAdmissionPolicyBinding
metadata:
  name: kgents-sidecar
spec:
  policyName: kgents-sidecar
  paramRef: { name: kgents-sidecar, namespace: {{ quote $.Release.Namespace }}, parameterNotFoundAction: Deny }
{{- end }}
