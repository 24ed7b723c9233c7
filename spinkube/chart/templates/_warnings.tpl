{{/*
One line for each value that is set, but has no effect beside the other values. These are not
refused, so that one values file can serve installations with and without a feature.
*/}}
{{- define "kgents.warnings" -}}
{{- $values := .Values -}}
{{- $spinkube := $values.spinkube -}}
{{- $hasDatabase := include "kgents.stateSecret" . -}}
{{- $hasOwnDeciders := include "kgents.ownDeciders" . | fromJsonArray -}}
{{- $hasSpinKube := include "kgents.hasSpinKube" . -}}
{{- $monitoring := $values.monitoring -}}
{{- $isFederated := $values.federation.enabled -}}

{{- /* A template cannot read values.yaml. These are the defaults of the values below that are not empty. */ -}}
{{- $twoPods := dict "replicas" 2 -}}
{{- $defaults := dict
  "persistence.size" "10Gi"
  "federation.service.type" "LoadBalancer"
  "spinkube.executor" "kgents"
  "spinkube.runtimeClassName" "wasmtime-spin-v2"
  "spinkube.gatewayReplicas" 2
  "spinkube.deciderReplicas" 1
  "spinkube.deciders" (dict "router" $twoPods "policy" $twoPods "pheromone" $twoPods "health" $twoPods)
  "spinkube.resources" (dict "requests" (dict "cpu" "50m" "memory" "auto") "limits" (dict "memory" "auto"))
-}}

{{- /* Each row has a condition, its description, and the values that have no effect under it. */ -}}
{{- $rows := list
  (list (not ($values.ingress).enabled) "without ingress.enabled" "ingress.className" "ingress.host" "ingress.tlsSecret" "ingress.annotations" "ingress.from")
  (list (not $values.networkPolicy.enabled) "without networkPolicy.enabled" "networkPolicy.callers" "networkPolicy.monitoring" "ingress.from")
  (list (not $values.networkPolicy.callers) "without networkPolicy.callers" "ingress.from")
  (list (not $isFederated) "without federation.enabled" "federation.advertise" "federation.joinSecret" "federation.service.type" "federation.service.annotations")
  (list $isFederated "with federation.enabled, which sets it" "mesh.federation.listen" "mesh.federation.advertise")
  (list (and $isFederated $values.federation.joinSecret) "with federation.joinSecret" "mesh.federation.join_file")
  (list $hasDatabase "with state.existingSecret" "persistence.size" "persistence.storageClass")
  (list (and $hasDatabase (ne (($values.state).migration | default "") "import")) "with state.existingSecret, except in an import" "persistence.existingClaim")
  (list (not $hasDatabase) "without state.existingSecret" "nucleus.topologySpreadConstraints")
  (list (not (or $hasDatabase (lookup "apps/v1" "Deployment" .Release.Namespace "kgents"))) "while the mesh has no database" "state.migration")
  (list $values.persistence.existingClaim "with persistence.existingClaim" "persistence.size" "persistence.storageClass")
  (list (not $values.rbac.create) "without rbac.create" "access.users" "access.admins" "reflexes.namespaces")
  (list (not (or $monitoring.serviceMonitor $monitoring.prometheusRule $monitoring.dashboard)) "without monitoring.serviceMonitor, prometheusRule or dashboard" "monitoring.labels")
  (list (not $values.controller.toolchain) "without controller.toolchain" "image.digests.toolchain")
  (list (ne ($values.confirmTrustDomain | default "") ($values.mesh.trust_domain | default "mesh.local")) "unless it repeats mesh.trust_domain" "confirmTrustDomain")
  (list true "for the mesh's own namespace, which uses budget.tokens" (print "budget.shares." .Release.Namespace))
  (list true "since the chart names the volume" "sidecar.dataVolume.name")
  (list (not $hasSpinKube) "without spinkube.enabled or spinkube.serve" "spinkube.executor" "spinkube.runtimeClassName" "spinkube.suite" "spinkube.image" "spinkube.registry" "spinkube.registrySecret" "spinkube.caCertSecret" "spinkube.gatewayReplicas" "spinkube.deciderReplicas" "spinkube.deciders" "spinkube.resources")
  (list (eq $spinkube.executor "kgents") "with the executor kgents" "spinkube.runtimeClassName")
  (list $spinkube.image "with spinkube.image" "spinkube.suite")
  (list (not $hasOwnDeciders) "without spinkube.serve, or with mesh.deciders" "spinkube.deciders")
  (list $spinkube.serve "with spinkube.serve, which includes it" "spinkube.enabled")
  (list $hasOwnDeciders "with spinkube.serve, which uses spinkube.deciders" "spinkube.deciderReplicas")
-}}
{{- range $name := list "router" "policy" "pheromone" "health" -}}
{{- $path := print "spinkube.deciders." $name -}}
{{- $_ := set $defaults $path $twoPods -}}
{{- $isReplaced := and $hasOwnDeciders (not (has $name $hasOwnDeciders)) -}}
{{- $rows = append $rows (list $isReplaced (printf "with mesh.deciders.%s, which runs in the nucleus" $name) $path) -}}
{{- end -}}

{{- $warnings := dict -}}
{{- range $row := $rows -}}
{{- range $path := and (first $row) (slice $row 2) | default list -}}
{{- $value := (include "kgents.valueAt" (list $values $path) | fromJson).value -}}
{{- if and $value (ne (toJson $value) (get $defaults $path | toJson)) -}}
{{- $_ := merge $warnings (dict $path (index $row 1)) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- range $component := list "nucleus" "controller" -}}
{{- range $label, $_ := include "kgents.selector" $component | fromYaml -}}
{{- if hasKey ((get $values $component).podLabels | default dict) $label -}}
{{- $_ := set $warnings (printf "%s.podLabels.%s" $component $label) "since the chart selects its pods by that label" -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if and ($values.image.digests).base (contains "@" $values.image.tag) -}}
{{- $_ := set $warnings "the digest in image.tag" "with image.digests.base" -}}
{{- end -}}
{{- if eq (toString $values.enabled) "false" -}}
{{- $_ := set $warnings "enabled" "unless a parent chart names it as its `condition`" -}}
{{- end -}}
{{- range $path, $reason := $warnings }}
WARNING: {{ $path }} has no effect {{ $reason }}
{{- end -}}
{{- end }}
