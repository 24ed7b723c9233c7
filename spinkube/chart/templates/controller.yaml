{{- $spinkube := .Values.spinkube -}}
{{- $hasSpinKube := include "kgents.hasSpinKube" . -}}
{{- $hasCa := and $hasSpinKube $spinkube.caCertSecret -}}
{{- $hasLogin := and $hasSpinKube $spinkube.registrySecret -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "kgents.metadata" (list . "kgents-controller") | nindent 2 }}
  {{- with .Values.controller.serviceAccountAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "kgents.metadata" (list . "kgents-controller") | nindent 2 }}
spec:
  replicas: {{ .Values.controller.replicas }}
  selector:
    matchLabels:
      {{- include "kgents.selector" "controller" | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "kgents.podLabels" (list "controller" .Values.controller) | nindent 8 }}
      {{- with .Values.controller.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      serviceAccountName: kgents-controller
      {{- include "kgents.pod" (list . .Values.controller) | nindent 6 }}
      containers:
        - name: controller
          image: {{ include "kgents.image" (list . (ternary "toolchain" "base" .Values.controller.toolchain)) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - controller
            - --namespace={{ .Release.Namespace }}
            - --cluster-domain={{ .Values.clusterDomain }}
            - --nucleus=http://kgents-admin.{{ include "kgents.domain" . }}:8421
            - --token-file=/var/run/secrets/kgents/token
            - --identity=$(POD_NAME)
            - --listen={{ include "kgents.host" . }}:8421
            {{- if $hasSpinKube }}
            - --spinkube=kgents-spinkube
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: KGENTS_DATA, value: /tmp/kgents }
            {{- if $hasCa }}
            - { name: SSL_CERT_DIR, value: "/etc/ssl/certs:/etc/registry-ca" }
            {{- end }}
            {{- if $hasLogin }}
            - { name: DOCKER_CONFIG, value: /etc/registry-login }
            {{- end }}
          ports:
            - { name: probes, containerPort: 8421 }
          readinessProbe:
            httpGet: { path: /readyz, port: probes }
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet: { path: /healthz, port: probes }
            timeoutSeconds: 5
            failureThreshold: 6
          resources: {{ include "kgents.resources" (list "controller.resources" .Values.controller.resources) }}
          securityContext:
            {{- include "kgents.containerSecurity" . | nindent 12 }}
          volumeMounts:
            - { name: token, mountPath: /var/run/secrets/kgents, readOnly: true }
            - { name: tmp, mountPath: /tmp }
            {{- if $hasCa }}
            - { name: registry-ca, mountPath: /etc/registry-ca, readOnly: true }
            {{- end }}
            {{- if $hasLogin }}
            - { name: registry-login, mountPath: /etc/registry-login, readOnly: true }
            {{- end }}
      volumes:
        - name: token
          projected:
            sources:
              - serviceAccountToken: { audience: kgents, expirationSeconds: 3600, path: token }
        - { name: tmp, emptyDir: {} }
        {{- if $hasCa }}
        - name: registry-ca
          secret: { secretName: {{ quote $spinkube.caCertSecret }} }
        {{- end }}
        {{- if $hasLogin }}
        - name: registry-login
          secret:
            secretName: {{ quote $spinkube.registrySecret }}
            items: [{ key: .dockerconfigjson, path: config.json }]
        {{- end }}
