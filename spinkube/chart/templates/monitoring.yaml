{{- define "kgents.monitoringMetadata" -}}
{{ include "kgents.metadata" . }}
{{- with (index . 0).Values.monitoring.labels }}
{{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- if .Values.monitoring.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "kgents.monitoringMetadata" (list . "kgents") | nindent 2 }}
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: { app.kubernetes.io/name: kgents, app.kubernetes.io/component: admin }
  endpoints:
    - { port: admin, interval: 15s }
{{- end }}
{{- if .Values.monitoring.prometheusRule }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "kgents.monitoringMetadata" (list . "kgents") | nindent 2 }}
spec:
  {{- .Files.Get "files/alerts.yaml" | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "kgents.monitoringMetadata" (list . "kgents-dashboard") | nindent 2 }}
    grafana_dashboard: "1"
data:
  kgents.json: |
    {{- .Files.Get "files/dashboard.json" | nindent 4 }}
{{- end }}
