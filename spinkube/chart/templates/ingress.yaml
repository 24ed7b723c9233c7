{{- if (.Values.ingress).enabled }}
{{- $ingress := .Values.ingress }}
{{- /* A model call may be eight times `limits.body`, up to 64 MiB. No agent's timeout exceeds an hour. */}}
{{- $body := dig "limits" "body" 4194304 .Values.mesh | int64 | mul 8 | min 67108864 }}
{{- $nginx := dict "proxy-buffering" "off" "proxy-read-timeout" 3600 "proxy-send-timeout" 3600 "proxy-body-size" $body }}
{{- if and (include "kgents.requiresTls" .) (not .Values.spinkube.serve) }}
{{- $_ := set $nginx "backend-protocol" "HTTPS" }}
{{- end }}
{{- $annotations := dict }}
{{- range $key, $value := $nginx }}{{ $_ := set $annotations (print "nginx.ingress.kubernetes.io/" $key) $value }}{{ end }}
{{- range $key, $value := $ingress.annotations }}{{ $_ := set $annotations $key $value }}{{ end }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "kgents.metadata" (list . "kgents") | nindent 2 }}
  annotations:
    {{- /* Kubernetes takes only strings. `toJson` writes a large number without an exponent. */}}
    {{- range $key, $value := $annotations }}
    {{- if not (kindIs "invalid" $value) }}
    {{ quote $key }}: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
    {{- end }}
    {{- end }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $ingress.tlsSecret }}
  tls:
    - { hosts: [{{ quote $ingress.host }}], secretName: {{ quote . }} }
  {{- end }}
  rules:
    - host: {{ quote $ingress.host }}
      http:
        paths:
          # The whole host: cards and OAuth metadata are under /.well-known.
          - path: /
            pathType: Prefix
            backend:
              {{- if .Values.spinkube.serve }}
              service: { name: kgents-gateway, port: { number: 80 } }
              {{- else }}
              service: { name: kgents, port: { number: 8420 } }
              {{- end }}
{{- end }}
