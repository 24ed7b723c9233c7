apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "kgents.metadata" (list . "kgents") | nindent 2 }}
data:
  mesh.yaml: |
    {{- include "kgents.meshFile" . | nindent 4 }}
  defaults.cedar: |
    {{- .Files.Get "files/defaults.cedar" | trim | nindent 4 }}
  reflexes.cedar: |
    {{- .Files.Get "files/reflexes.cedar" | trim | nindent 4 }}
  budget.yaml: |
    apiVersion: policy.kgents.io/v1
    kind: Budget
    metadata: { name: mesh }
    spec: { account: mesh, tokens: {{ int64 .Values.budget.tokens }}, window: {{ .Values.budget.window }} }
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "kgents.metadata" (list . "kgents") | nindent 2 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "kgents.metadata" (list . "kgents") | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "kgents.selector" "nucleus" | nindent 4 }}
  ports:
    - { name: http, port: 8420, targetPort: http }
---
apiVersion: v1
kind: Service
metadata:
  {{- include "kgents.metadata" (list . "kgents-admin") | nindent 2 }}
    app.kubernetes.io/component: admin
spec:
  # Metrics and resources matter most when the mesh is not ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "kgents.selector" "nucleus" | nindent 4 }}
  ports:
    - { name: admin, port: 8421, targetPort: admin }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "kgents.metadata" (list . "kgents") | nindent 2 }}
spec:
  # One process owns a mesh's state.
  replicas: 1
  # With ordered pods, an upgrade cannot replace a pod that never became ready.
  podManagementPolicy: Parallel
  serviceName: kgents-admin
  selector:
    matchLabels:
      {{- include "kgents.selector" "nucleus" | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "kgents.selector" "nucleus" | nindent 8 }}
      annotations:
        # The other files are reloaded without a restart.
        checksum/mesh: {{ include "kgents.meshFile" . | sha256sum }}
        {{- with .Values.nucleus.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: kgents
      {{- include "kgents.pod" (list . .Values.nucleus) | nindent 6 }}
      containers:
        - name: nucleus
          image: {{ include "kgents.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [up, /etc/kgents]
          terminationMessagePolicy: FallbackToLogsOnError
          {{- with .Values.nucleus.env }}
          env: {{ toJson . }}
          {{- end }}
          ports:
            - { name: http, containerPort: 8420 }
            - { name: admin, containerPort: 8421 }
          startupProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 1
            failureThreshold: 600
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            timeoutSeconds: 5
            failureThreshold: 6
          resources: {{ toJson .Values.nucleus.resources }}
          securityContext:
            {{- include "kgents.containerSecurity" . | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/kgents }
            - { name: mesh, mountPath: /etc/kgents, readOnly: true }
            - { name: tmp, mountPath: /tmp }
            {{- if and .Values.federation.enabled .Values.federation.joinSecret }}
            - { name: join, mountPath: /var/run/kgents/join, readOnly: true }
            {{- end }}
            {{- with .Values.nucleus.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: mesh
          configMap:
            name: kgents
            items:
              - { key: mesh.yaml, path: mesh.yaml }
              - { key: defaults.cedar, path: policies/defaults.cedar }
              - { key: reflexes.cedar, path: policies/reflexes.cedar }
              - { key: budget.yaml, path: budgets/mesh.yaml }
        - { name: tmp, emptyDir: {} }
        {{- if and .Values.federation.enabled .Values.federation.joinSecret }}
        - name: join
          secret: { secretName: {{ quote .Values.federation.joinSecret }}, optional: true }
        {{- end }}
        {{- with .Values.nucleus.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  {{- if .Values.persistence.existingClaim }}
        - name: data
          persistentVolumeClaim: { claimName: {{ quote .Values.persistence.existingClaim }} }
  {{- else }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ quote .Values.persistence.size }} }
  {{- end }}
