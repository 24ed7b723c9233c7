{{/* A duration of mesh.yaml, such as `2m 30s`, in seconds. values.schema.json has checked its syntax. */}}
{{- define "kgents.seconds" -}}
{{- $units := dict "^n" 1e-9 "^[uµ]" 1e-6 "^(ms|milli)" 1e-3 "^s" 1 "^m($|in)" 60 "^h" 3600 "^d" 86400 "^w" 604800 "^(M|mo)" 2630016 "^y" 31557600 -}}
{{- $seconds := 0 -}}
{{- range $part := regexFindAll "[0-9.]+[^0-9.]+" (regexReplaceAll "\\s" . "") -1 -}}
{{- range $pattern, $factor := $units -}}
{{- if regexMatch $pattern (regexFind "[^0-9.]+" $part) -}}
{{- $seconds = addf $seconds (mulf (regexFind "[0-9.]+" $part) $factor) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{ $seconds }}
{{- end }}

{{/* The value at a dotted path, as JSON under the key `value`. Takes the values and the path. */}}
{{- define "kgents.valueAt" -}}
{{- $value := index . 0 -}}
{{- range splitList "." (index . 1) -}}
{{- $value = get (kindIs "map" $value | ternary $value dict) . -}}
{{- end -}}
{{ dict "value" $value | toJson }}
{{- end }}

{{/* Takes a duration's path, the duration if it is set, and its least and most seconds. 0 is no bound. */}}
{{- define "kgents.checkDuration" -}}
{{- if index . 1 -}}
{{- $seconds := include "kgents.seconds" (index . 1) | float64 -}}
{{- $said := printf "%s is %s, but must be" (index . 0) (index . 1) -}}
{{- if le $seconds 0.0 -}}
{{- fail (print $said " more than 0") -}}
{{- else if lt $seconds (index . 2 | float64) -}}
{{- fail (printf "%s at least %vs" $said (index . 2)) -}}
{{- else if and (index . 3) (gt $seconds (index . 3 | float64)) -}}
{{- fail (printf "%s at most %vh" $said (div (index . 3) 3600)) -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* Fails where the nucleus would refuse to start, for a reason that a JSON Schema cannot state. Takes mesh.yaml. */}}
{{- define "kgents.checkMeshFile" -}}
{{- $mesh := . -}}
{{- $day := 86400 -}}
{{- $federation := .federation | default dict -}}
{{- $stale := include "kgents.seconds" ($federation.stale_after | default "10s") -}}
{{- $least := dict "sidecars.svid_ttl" 4 "sidecars.max_age" 2 "federation.stale_after" 1 -}}
{{- range list "drain_timeout" "upstreams.timeout" "upstreams.connect_timeout" "audit.seal_after" "approvals.ttl" "approvals.wait" "delegation.max_age" "health.every" "health.timeout" "encoder.timeout" "sidecars.svid_ttl" "sidecars.max_age" "federation.stale_after" -}}
{{- include "kgents.checkDuration" (list (print "mesh." .) (include "kgents.valueAt" (list $mesh .) | fromJson).value (get $least . | default 0) $day) -}}
{{- end -}}
{{- include "kgents.checkDuration" (list "mesh.federation.expire_after" ($federation.expire_after | default "1day") (mulf 2 $stale) $day) -}}
{{- range list "audit.retention" "owners.retention" "owners.tombstone_retention" -}}
{{- include "kgents.checkDuration" (list (print "mesh." .) (include "kgents.valueAt" (list $mesh .) | fromJson).value 0 0) -}}
{{- end -}}

{{- $models := list -}}
{{- range $name, $provider := .providers -}}
{{- range $key := list "timeout" "first_token_timeout" -}}
{{- include "kgents.checkDuration" (list (printf "mesh.providers.%s.%s" $name $key) (get $provider $key) 0 $day) -}}
{{- end -}}
{{- range $provider.models }}{{ $models = append $models (regexQuoteMeta . | replace "\\*" ".*") }}{{ end -}}
{{- end -}}
{{- range $alias, $targets := .aliases -}}
{{- range $targets -}}
{{- if not (regexMatch (printf "^(%s)$" (join "|" $models)) .) -}}
{{- fail (printf "no provider serves `%s`, a model of mesh.aliases.%s; add it to a provider's `models`" . $alias) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- range $name, $server := .mcp -}}
{{- if eq (empty $server.url) (empty $server.command) -}}
{{- fail (printf "give mesh.mcp.%s either `url` or `command`" $name) -}}
{{- end -}}
{{- /* This one may also have the forms `PT5M` and `00:05:00`. */ -}}
{{- if regexMatch "^[0-9a-z. ]+$" ($server.timeout | default "") -}}
{{- include "kgents.checkDuration" (list (printf "mesh.mcp.%s.timeout" $name) $server.timeout 0 3600) -}}
{{- end -}}
{{- end -}}

{{- if ne (empty (.tls).certificate) (empty (.tls).key) -}}
{{- fail "set both mesh.tls.certificate and mesh.tls.key, or neither" -}}
{{- end -}}
{{- if hasKey ((.cards).signers | default dict) "mesh" -}}
{{- fail "the name of mesh.cards.signers.mesh is reserved for the mesh; take another" -}}
{{- end -}}
{{- if and $federation (contains "--" (.cluster | default "")) -}}
{{- fail "in a federation, mesh.cluster must not contain `--`" -}}
{{- end -}}
{{- with $federation.advertise -}}
{{- $port := regexReplaceAll "^(\\[[^]]+\\]|[^\\s:/@]+):" . "" -}}
{{- if not (and (ne $port .) (gt (atoi $port) 0) (le (atoi $port) 65535)) -}}
{{- fail (printf "federation.advertise is %s, but must be HOST:PORT, such as eu.example.com:8425" .) -}}
{{- end -}}
{{- end -}}
{{- range list
  (list "audit.archive" "^s3://[^/]" "s3://BUCKET/PREFIX")
  (list "sidecars.spiffe_socket" "^(?i:unix|tcp):" "unix:///run/spire/agent.sock")
  (list "oauth.prefix" "^[-\\w.]+$" "oauth.")
-}}
{{- $value := (include "kgents.valueAt" (list $mesh (index . 0)) | fromJson).value -}}
{{- if and $value (not (regexMatch (index . 1) $value)) -}}
{{- fail (printf "mesh.%s is %s, but must be like `%s`" (index . 0) $value (index . 2)) -}}
{{- end -}}
{{- end -}}
{{- end }}
