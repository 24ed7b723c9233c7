{{- define "kgents.tag" -}}
{{ .Values.image.tag | splitList "@" | first | default .Chart.AppVersion }}
{{- end }}

{{/* Takes the root context and a key of `image.digests`. A digest in `image.tag` is the base image's. */}}
{{- define "kgents.image" -}}
{{- $root := index . 0 -}}
{{- $variant := index . 1 -}}
{{- $image := $root.Values.image -}}
{{- $digest := get ($image.digests | default dict) $variant -}}
{{- $suffix := printf "-%s" $variant -}}
{{- if eq $variant "base" -}}
{{- $suffix = "" -}}
{{- $digest = $digest | default ($image.tag | splitList "@" | rest | join "") -}}
{{- end -}}
{{ $image.repository }}:{{ include "kgents.tag" $root }}{{ $suffix }}{{ with $digest }}@{{ . }}{{ end }}
{{- end }}

{{/* The address that all listeners bind to. */}}
{{- define "kgents.host" -}}
{{ .Values.mesh.listen | default "0.0.0.0:8420" | trimSuffix ":8420" }}
{{- end }}

{{/* Takes the root context, a component's values, and the fields that hold a user or group. */}}
{{- define "kgents.securityContext" -}}
{{- $context := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") -}}
{{- if not (index . 0).Values.platformAssignsUser -}}
{{- range index . 2 }}{{ $_ := set $context . 65532 }}{{ end -}}
{{- end -}}
{{- range $key, $value := (index . 1).securityContext }}{{ $_ := set $context $key $value }}{{ end -}}
{{ toJson $context }}
{{- end }}

{{/* Takes a component's name and its values. */}}
{{- define "kgents.podLabels" -}}
{{ merge (include "kgents.selector" (index . 0) | fromYaml) ((index . 1).podLabels | default dict) | toYaml }}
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
securityContext: {{ include "kgents.securityContext" (list $root (index . 1) (list "runAsUser" "runAsGroup" "fsGroup")) }}
{{- with $root.Values.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- range $key, $value := pick (index . 1) "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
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

{{/* The API version of MutatingAdmissionPolicy; empty if the cluster has none. */}}
{{- define "kgents.admissionVersion" -}}
{{- $found := "" -}}
{{- range list "admissionregistration.k8s.io/v1beta1" "admissionregistration.k8s.io/v1" -}}
{{- if $.Capabilities.APIVersions.Has (printf "%s/MutatingAdmissionPolicy" .) -}}
{{- $found = . -}}
{{- end -}}
{{- end -}}
{{- /* `helm template` knows a version of Kubernetes, but not its kinds. */ -}}
{{- if and (not $found) (semverCompare ">=1.36.0-0" .Capabilities.KubeVersion.Version) -}}
{{- $found = "admissionregistration.k8s.io/v1" -}}
{{- end -}}
{{ $found }}
{{- end }}

{{/* Not empty if the controller deploys SpinApps. */}}
{{- define "kgents.hasSpinKube" -}}
{{ if or .Values.spinkube.enabled .Values.spinkube.serve }}true{{ end }}
{{- end }}

{{/*
The deciders that have a SpinApp of their own, as a JSON list. A URL in `mesh.deciders` takes the
place of all these SpinApps. A component there runs in the nucleus, in place of its own SpinApp only.
*/}}
{{- define "kgents.ownDeciders" -}}
{{- $own := empty .Values.spinkube.serve | ternary (list) (list "router" "policy" "pheromone" "health") -}}
{{- $sources := .Values.mesh.deciders | default dict -}}
{{- range $name, $source := kindIs "map" $sources | ternary $sources (dict "all" $sources) -}}
{{- if regexMatch "^(?i)https?://" ($source | default "") -}}
{{- $own = list -}}
{{- else if $source -}}
{{- $own = without $own $name -}}
{{- end -}}
{{- end -}}
{{ toJson $own }}
{{- end }}

{{/* `mesh.public_url`, or else the URL of the Ingress; empty without both. `--reuse-values` of an older release has no `ingress`. */}}
{{- define "kgents.publicUrl" -}}
{{- $url := .Values.mesh.public_url | default "" -}}
{{- if (.Values.ingress).enabled -}}
{{- $host := required "set ingress.host to the DNS name that callers use, such as mesh.example.com" .Values.ingress.host -}}
{{- $own := printf "%s://%s" (.Values.ingress.tlsSecret | empty | ternary "http" "https") $host -}}
{{- if not (or $url .Values.ingress.tlsSecret) -}}
{{- fail (printf "the Ingress would take callers' tokens in plain HTTP; set ingress.tlsSecret, or set mesh.public_url to https://%s if a load balancer ends TLS, or to http://%s for a test" $host $host) -}}
{{- end -}}
{{- $url = $url | default $own -}}
{{- /* Without a Secret, a load balancer may end TLS. */ -}}
{{- $origin := regexReplaceAll "(:[0-9]+)?/?$" (lower $url) "" -}}
{{- if not (has $origin (list $own (print "https://" $host))) -}}
{{- fail (printf "mesh.public_url is %s, but the Ingress serves %s; cards and logins would name the wrong address, so unset mesh.public_url or make them agree" $url $own) -}}
{{- end -}}
{{- end -}}
{{ $url }}
{{- end }}

{{/* Not empty if the nucleus refuses plain HTTP from other pods. */}}
{{- define "kgents.requiresTls" -}}
{{ if or (.Values.mesh.tls).required (.Values.mesh.tls).certificate }}true{{ end }}
{{- end }}

{{/* The URL at which pods call the nucleus. */}}
{{- define "kgents.serviceUrl" -}}
http{{ if include "kgents.requiresTls" . }}s{{ end }}://kgents.{{ include "kgents.domain" . }}:8420
{{- end }}

{{- define "kgents.meshFile" -}}
{{- $host := include "kgents.host" . -}}
{{- $fixed := dict "listen" (print $host ":8420") "admin" (print $host ":8421") "kubernetes" (dict "namespace" .Release.Namespace "domain" .Values.clusterDomain "proposals" .Values.proposals.namespaces) -}}
{{- $_ := merge $fixed.kubernetes (pick .Values.budget "share" "shares") -}}
{{- $defaults := dict "public_url" (include "kgents.serviceUrl" .) -}}
{{- if .Values.spinkube.serve -}}
{{- $_ := set $defaults "public_url" (printf "http://kgents-gateway.%s" (include "kgents.domain" .)) -}}
{{- end -}}
{{- if and (include "kgents.hasSpinKube" .) (include "kgents.requiresTls" .) (not (and .Values.mesh.tls.certificate .Values.spinkube.caCertSecret)) -}}
{{- fail (printf "the gateway cannot verify the nucleus; set mesh.tls.certificate to one for kgents.%s and add its CA to spinkube.caCertSecret, or turn off spinkube or mesh.tls" (include "kgents.domain" .)) -}}
{{- end -}}
{{- with include "kgents.publicUrl" . -}}
{{- $_ := set $fixed "public_url" . -}}
{{- end -}}
{{- range include "kgents.ownDeciders" . | fromJsonArray -}}
{{- $_ := merge $defaults (dict "deciders" (dict . (printf "http://kgents-%s.%s" . (include "kgents.domain" $)))) -}}
{{- end -}}
{{- if .Values.federation.enabled -}}
{{- $advertise := required "set federation.advertise to the HOST:PORT at which other clusters reach this one, and give this cluster its own mesh.cluster and mesh.trust_domain; or turn off federation.enabled" .Values.federation.advertise -}}
{{- $federation := dict "listen" (print $host ":8425") "advertise" $advertise -}}
{{- if .Values.federation.joinSecret -}}
{{- $_ := set $federation "join_file" "/var/run/kgents/join/token" -}}
{{- end -}}
{{- $_ := set $fixed "federation" $federation -}}
{{- end -}}
{{- if include "kgents.choosesEnforcement" . -}}
{{- $_ := set $defaults "delegation" (dict "enforce" true) -}}
{{- end -}}
{{- $mesh := merge $fixed (deepCopy .Values.mesh) $defaults -}}
{{- /* In Helm, null removes a value. kgents refuses a decider's key without one. */ -}}
{{- if kindIs "map" $mesh.deciders -}}
{{- range $name, $source := $mesh.deciders -}}
{{- if kindIs "invalid" $source }}{{ $_ := unset $mesh.deciders $name }}{{ end -}}
{{- end -}}
{{- else if kindIs "invalid" $mesh.deciders -}}
{{- $_ := unset $mesh "deciders" -}}
{{- end -}}
{{- include "kgents.checkMeshFile" $mesh -}}
{{- /* JSON keeps large integers, which YAML would write with an exponent. */ -}}
{{ toPrettyJson $mesh }}
{{- end }}

{{/* Not empty if the values leave `mesh.delegation.enforce` to the chart. */}}
{{- define "kgents.choosesEnforcement" -}}
{{- if not (hasKey (.Values.mesh.delegation | default dict) "enforce") }}true{{ end -}}
{{- end }}

{{/* The Secret of the database; empty without one. `--reuse-values` of an older release has no `state`. */}}
{{- define "kgents.stateSecret" -}}
{{ (.Values.state).existingSecret | default "" }}
{{- end }}

{{- define "kgents.stateEnv" -}}
- name: KGENTS_STATE
  valueFrom: { secretKeyRef: { name: {{ include "kgents.stateSecret" . | quote }}, key: url } }
- { name: KGENTS_STATE_KEY, value: /var/run/kgents/state/key }
{{- end }}

{{- define "kgents.stateVolume" -}}
- name: state
  secret: { secretName: {{ include "kgents.stateSecret" . | quote }}, defaultMode: 288 }
{{- end }}

{{- /* The seconds that a stopping pod of the nucleus or the gateway gets. */ -}}
{{- define "kgents.gracePeriod" -}}
{{- add 30 (include "kgents.seconds" ((.Values.mesh).drain_timeout | default "10s") | ceil) -}}
{{- end }}
