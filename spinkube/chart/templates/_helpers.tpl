{{- define "kgents.tag" -}}
{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "kgents.image" -}}
{{ .Values.image.repository }}:{{ include "kgents.tag" . }}
{{- end }}

{{/* The DNS suffix of Services in the mesh's namespace. */}}
{{- define "kgents.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* Takes a component's name. */}}
{{- define "kgents.selector" -}}
app.kubernetes.io/name: kgents
app.kubernetes.io/component: {{ . }}
{{- end }}

{{/* Takes the root context and a name. */}}
{{- define "kgents.metadata" -}}
{{- $root := index . 0 -}}
name: {{ index . 1 }}
namespace: {{ $root.Release.Namespace }}
labels:
  app.kubernetes.io/name: kgents
  app.kubernetes.io/version: {{ $root.Chart.AppVersion | quote }}
{{- end }}

{{/* Takes the root context and a component's values. */}}
{{- define "kgents.pod" -}}
{{- $root := index . 0 -}}
enableServiceLinks: false
# Complete Service names are then resolved with one query.
dnsConfig:
  options: [{ name: ndots, value: "2" }]
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile: { type: RuntimeDefault }
{{- with $root.Values.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- range $key, $value := pick (index . 1) "nodeSelector" "tolerations" "affinity" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- define "kgents.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: { drop: [ALL] }
{{- end }}

{{/* The API version of MutatingAdmissionPolicy; empty if the cluster has none or it is not wanted. */}}
{{- define "kgents.admissionVersion" -}}
{{- $found := "" -}}
{{- range list "admissionregistration.k8s.io/v1beta1" "admissionregistration.k8s.io/v1" -}}
{{- if and $.Values.sidecar.inject ($.Capabilities.APIVersions.Has (printf "%s/MutatingAdmissionPolicy" .)) -}}
{{- $found = . -}}
{{- end -}}
{{- end -}}
{{ $found }}
{{- end }}

{{- define "kgents.meshFile" -}}
{{- $fixed := dict "listen" "0.0.0.0:8420" "admin" "0.0.0.0:8421" "kubernetes" (dict "namespace" .Release.Namespace "domain" .Values.clusterDomain "proposals" .Values.proposals.namespaces) -}}
{{- $_ := merge $fixed.kubernetes (pick .Values.budget "share" "shares") -}}
{{- $defaults := dict "public_url" (printf "http://kgents.%s:8420" (include "kgents.domain" .)) -}}
{{- if .Values.federation.enabled -}}
{{- $advertise := required "set federation.advertise to the HOST:PORT at which other clusters reach this one" .Values.federation.advertise -}}
{{- $federation := dict "listen" "0.0.0.0:8425" "advertise" $advertise -}}
{{- if .Values.federation.joinSecret -}}
{{- $_ := set $federation "join_file" "/var/run/kgents/join/token" -}}
{{- end -}}
{{- $_ := set $fixed "federation" $federation -}}
{{- end -}}
{{- /* JSON keeps large integers, which YAML would write with an exponent. */ -}}
{{ merge $fixed (deepCopy .Values.mesh) $defaults | toPrettyJson }}
{{- end }}
