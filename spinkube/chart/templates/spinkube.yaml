{{- /* The fields that all SpinApps share. Takes the root context, a pod label, a probe's path, a decider's own resources and the Spin component. */ -}}
{{- define "kgents.spinApp" -}}
{{- $values := (index . 0).Values.spinkube -}}
executor: {{ $values.executor }}
podLabels:
  {{- include "kgents.selector" (index . 1) | nindent 2 }}
resources: {{ include "kgents.spinAppResources" (list (index . 0) (index . 4) (index . 3)) }}
# Without `httpHeaders`, spin-operator's webhook sets it to null, which its CRD refuses.
checks:
  liveness:
    httpGet: { path: /.well-known/spin/health, httpHeaders: [] }
    # A new pod compiles its components, perhaps beside many others.
    initialDelaySeconds: 300
  readiness:
    httpGet: { path: {{ index . 2 }}, httpHeaders: [] }
    initialDelaySeconds: 1
    periodSeconds: 2
{{- if and $values.registrySecret (eq $values.executor "kgents") }}
volumes:
  - name: registry-login
    secret:
      secretName: {{ quote $values.registrySecret }}
      items: [{ key: .dockerconfigjson, path: config.json }]
volumeMounts:
  - { name: registry-login, mountPath: /var/lib/kgents/.docker, readOnly: true }
{{- end }}
{{- $secrets := (index . 0).Values.imagePullSecrets }}
{{- with $values.registrySecret }}
{{- $secrets = append $secrets (dict "name" .) }}
{{- end }}
{{- with $secrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- end }}

{{- /* Takes the root context and a component. */ -}}
{{- define "kgents.spinAppImage" -}}
{{- $root := index . 0 -}}
{{- $values := $root.Values.spinkube -}}
{{- $suite := $values.suite | default (printf "%s/suite:%s" (dir $root.Values.image.repository) (include "kgents.tag" $root)) -}}
{{- $values.image | default (printf "%s-%s" $suite (index . 1)) | quote -}}
{{- end }}

{{- /* Takes the root context, a name, a component, its replicas, its resources and a probe's path. */ -}}
{{- define "kgents.decider" -}}
apiVersion: core.spinkube.dev/v1alpha1
kind: SpinApp
metadata: { name: kgents-{{ index . 1 }} }
spec:
  image: {{ include "kgents.spinAppImage" (list (index . 0) (index . 2)) }}
  components: [{{ index . 2 }}]
  replicas: {{ index . 3 }}
  # The whole suite requires both; this component sees neither.
  variables:
    - { name: nucleus_url, value: "http://unused.invalid" }
    - { name: gateway_token, value: unused }
  {{- include "kgents.spinApp" (list (index . 0) "deciders" (index . 5) (index . 4) (index . 2)) | nindent 2 }}
{{- end }}

{{- define "kgents.spinkube" -}}
{{- $values := .Values.spinkube -}}
registry: {{ quote $values.registry }}
executor:
  apiVersion: core.spinkube.dev/v1alpha1
  kind: SpinAppExecutor
  metadata: { name: {{ $values.executor }} }
  spec:
    createDeployment: true
    deploymentConfig:
      {{- if eq $values.executor "kgents" }}
      spinImage: {{ include "kgents.image" (list . "base") | quote }}
      {{- else }}
      runtimeClassName: {{ quote $values.runtimeClassName }}
      {{- end }}
      {{- if $values.caCertSecret }}
      caCertSecret: {{ quote $values.caCertSecret }}
      {{- else }}
      installDefaultCACerts: true
      {{- end }}
gateway:
  apiVersion: core.spinkube.dev/v1alpha1
  kind: SpinApp
  metadata:
    name: kgents-gateway
    # The controller copies it to the Deployment.
    annotations: { kgents.io/termination-grace-period-seconds: "{{ include "kgents.gracePeriod" . }}" }
  spec:
    image: {{ include "kgents.spinAppImage" (list . "gateway") }}
    components: [gateway]
    replicas: {{ $values.gatewayReplicas }}
    variables:
      - { name: nucleus_url, value: "{{ include "kgents.serviceUrl" . }}" }
      - name: gateway_token
        valueFrom: { secretKeyRef: { name: kgents-gateway-token, key: token } }
      {{- with dig "limits" "body" 0 .Values.mesh }}
      - { name: body_max, value: "{{ int64 . }}" }
      {{- end }}
      {{- with include "kgents.publicUrl" . }}
      - { name: public_url, value: {{ quote . }} }
      {{- end }}
    {{- include "kgents.spinApp" (list . "gateway" "/healthz" dict "gateway") | nindent 4 }}
deciders:
  {{- range include "kgents.ownDeciders" . | fromJsonArray }}
  {{- $own := get ($values.deciders | default dict) . | default dict }}
  - {{ include "kgents.decider" (list $ . . ($own.replicas | default 2) $own.resources (printf "/v1/decide/%s/schema" .)) | indent 4 | trim }}
  {{- else }}
  {{- include "kgents.decider" (list . "deciders" "decide" $values.deciderReplicas dict "/v1/decide") | nindent 2 }}
  {{- end }}
reflex:
  replicas: 1
  {{- include "kgents.spinApp" (list . "reflex" "/reflexes" dict "reflex") | nindent 2 }}
{{- end }}

{{- if include "kgents.hasSpinKube" . }}
# The controller creates these objects, in the order that spin-operator's webhook needs.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "kgents.metadata" (list . "kgents-spinkube") | nindent 2 }}
data:
  spinkube.json: |
    {{- include "kgents.spinkube" . | fromYaml | toPrettyJson | nindent 4 }}
{{- $apps := include "kgents.spinkube" . | fromYaml }}
{{- range $app := concat (list $apps.gateway) (kindIs "slice" $apps.deciders | ternary $apps.deciders (list $apps.deciders)) }}
{{- if gt (int $app.spec.replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "kgents.metadata" (list $ $app.metadata.name) | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: { core.spinkube.dev/app-name: {{ $app.metadata.name }} }
{{- end }}
{{- end }}
{{- end }}
