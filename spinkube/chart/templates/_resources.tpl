{{/* A Kubernetes quantity, such as `512Mi` or `50m`, as a number. Takes the value's path and the quantity. */}}
{{- define "kgents.quantity" -}}
{{- $text := index . 1 | toString -}}
{{- $number := regexFind "^[+]?([0-9]+[.]?[0-9]*|[.][0-9]+)([eE][-+]?[0-9]+)?" $text -}}
{{- $factors := dict "" 1 "n" 1e-9 "u" 1e-6 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "E" 1e18 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 "Ei" 0x1p60 -}}
{{- $factor := get $factors (trimPrefix $number $text) -}}
{{- if not (and $number $factor) -}}
{{- fail (printf "%s is %s; use a quantity such as 512Mi or 100m" (index . 0) $text) -}}
{{- end -}}
{{ mulf $number $factor }}
{{- end }}

{{/*
A container's resources as JSON. Takes the value's path and the resources. Kubernetes would refuse a
mistake only when it creates a pod, which for a sidecar or a SpinApp is after the upgrade.
*/}}
{{- define "kgents.resources" -}}
{{- $path := index . 0 -}}
{{- $resources := dict -}}
{{- $numbers := dict "requests" dict "limits" dict -}}
{{- range $kind, $amounts := index . 1 -}}
{{- if eq $kind "claims" -}}
{{- $_ := set $resources $kind $amounts -}}
{{- else if not (hasKey $numbers $kind) -}}
{{- fail (printf "%s has the unknown key `%s`; use `requests` or `limits`" $path $kind) -}}
{{- else -}}
{{- range $name, $amount := $amounts -}}
{{- if not (regexMatch "^(cpu|memory|ephemeral-storage|hugepages-.+|.+/.+)$" $name) -}}
{{- fail (printf "%s.%s has the unknown resource `%s`; use `cpu` or `memory`" $path $kind $name) -}}
{{- end -}}
{{- /* Kubernetes would read a `null` as 0. */ -}}
{{- if not (kindIs "invalid" $amount) -}}
{{- $_ := set (get $numbers $kind) $name (include "kgents.quantity" (list (printf "%s.%s.%s" $path $kind $name) $amount) | float64) -}}
{{- $_ := set $resources $kind (set (get $resources $kind | default dict) $name $amount) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- range $name, $limit := $numbers.limits -}}
{{- if gt (get $numbers.requests $name | float64) $limit -}}
{{- fail (printf "%s requests %v of %s, above its limit of %v; raise limits.%s or lower requests.%s" $path (get $resources.requests $name) $name (get $resources.limits $name) $name $name) -}}
{{- end -}}
{{- end -}}
{{ toJson $resources }}
{{- end }}

{{/* A SpinApp's resources as JSON. Takes the root context, the Spin component, and the decider's own resources. */}}
{{- define "kgents.spinAppResources" -}}
{{- $root := index . 0 -}}
{{- $component := index . 1 -}}
{{- $own := index . 2 | default dict -}}
{{- $path := empty $own | ternary "spinkube.resources" (printf "spinkube.deciders.%s.resources" $component) -}}
{{- $resources := $root.Values.spinkube.resources | default dict | deepCopy -}}
{{- range $kind, $amounts := $own -}}
{{- $merged := and (kindIs "map" $amounts) (get $resources $kind) | default dict -}}
{{- range $name, $amount := $amounts }}{{ $_ := set $merged $name $amount }}{{ end -}}
{{- $_ := set $resources $kind $merged -}}
{{- end -}}
{{- range $kind, $memory := get ($root.Files.Get "files/spinapp-memory.yaml" | fromYaml) $component -}}
{{- $amounts := get $resources $kind | default dict -}}
{{- if eq (get $amounts "memory" | toString) "auto" }}{{ $_ := set $amounts "memory" $memory }}{{ end -}}
{{- end -}}
{{- /* An inherited request or limit gives way to the decider's own. */ -}}
{{- range $name, $request := $resources.requests -}}
{{- $limit := get ($resources.limits | default dict) $name -}}
{{- $hasOwnRequest := hasKey ($own.requests | default dict) $name -}}
{{- $hasOwnLimit := hasKey ($own.limits | default dict) $name -}}
{{- if and $request $limit (ne $hasOwnRequest $hasOwnLimit) -}}
{{- $requested := include "kgents.quantity" (list (printf "%s.requests.%s" $path $name) $request) | float64 -}}
{{- if gt $requested (include "kgents.quantity" (list (printf "%s.limits.%s" $path $name) $limit) | float64) -}}
{{- $amount := ternary $request $limit $hasOwnRequest -}}
{{- $_ := set $resources.requests $name $amount -}}
{{- $_ := set $resources.limits $name $amount -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{ include "kgents.resources" (list $path $resources) }}
{{- end }}
