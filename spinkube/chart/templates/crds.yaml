{{- /* Templates, because Helm never upgrades the files of a crds/ folder. */ -}}
{{- if .Values.crds.install }}
{{- range (.Files.Get "files/crds.json" | fromJson).items }}
{{- $_ := set .metadata "annotations" (dict "helm.sh/resource-policy" "keep") }}
---
{{ toYaml . }}
{{- end }}
{{- end }}
