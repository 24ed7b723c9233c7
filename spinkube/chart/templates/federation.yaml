{{- if .Values.federation.enabled }}
apiVersion: v1
kind: Service
metadata:
  {{- include "kgents.metadata" (list . "kgents-federation") | nindent 2 }}
  {{- with .Values.federation.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  # It must pass TCP through: the nucleus terminates mutual TLS itself.
  type: {{ .Values.federation.service.type }}
  selector:
    {{- include "kgents.selector" "nucleus" | nindent 4 }}
  ports:
    - { name: federation, port: 8425, targetPort: 8425 }
{{- end }}
