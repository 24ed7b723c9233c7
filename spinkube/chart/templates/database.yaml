{{- $secret := include "kgents.stateSecret" . }}
{{- $migration := (.Values.state).migration | default "" }}
{{- $replicas := int (.Values.nucleus.replicas | default 1) }}
{{- $namespace := .Release.Namespace }}
{{- $claim := .Values.persistence.existingClaim | default "data-kgents-0" }}
{{- /* A nucleus that finds no state starts a new mesh, so every change of its place is confirmed. */}}
{{- $isOnDatabase := lookup "apps/v1" "Deployment" $namespace "kgents" }}
{{- if not $secret }}
{{- if gt $replicas 1 }}
{{- fail (printf "nucleus.replicas=%d needs a database; set state.existingSecret to a Secret with the keys `url` and `key`" $replicas) }}
{{- else if eq $migration "import" }}
{{- fail "state.migration=import needs a database; set state.existingSecret" }}
{{- else if and $isOnDatabase (ne $migration "done") }}
{{- fail (printf "this mesh keeps its state in a database; keep state.existingSecret, or run `kgents state export` into the claim %s and set state.migration=done" $claim) }}
{{- end }}
{{- else if $isOnDatabase }}
{{- if eq $migration "import" }}
{{- fail "this mesh already runs on a database; set state.migration=done" }}
{{- end }}
{{- else if eq $migration "done" }}
{{- $job := lookup "batch/v1" "Job" $namespace "kgents-import" }}
{{- if and $job (not ($job.status).succeeded) }}
{{- fail (printf "the import has not succeeded; see `kubectl -n %s logs job/kgents-import`" $namespace) }}
{{- end }}
{{- else if and (not $migration) (or .Values.persistence.existingClaim (lookup "v1" "PersistentVolumeClaim" $namespace $claim)) }}
{{- fail (printf "the claim %s may hold a mesh; move it to the database with state.migration=import, or set state.migration=done if the database has it" $claim) }}
{{- end }}
{{- if and $secret (eq $migration "import") }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "kgents.metadata" (list . "kgents-import") | nindent 2 }}
spec:
  template:
    metadata:
      labels:
        {{- include "kgents.podLabels" (list "import" .Values.nucleus) | nindent 8 }}
    spec:
      # An attempt fails while the stopping nucleus still locks the data folder.
      restartPolicy: Never
      automountServiceAccountToken: false
      {{- include "kgents.pod" (list . .Values.nucleus) | nindent 6 }}
      containers:
        - name: import
          image: {{ include "kgents.image" (list . "base") | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [state, import]
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            {{- include "kgents.stateEnv" . | nindent 12 }}
            {{- with .Values.nucleus.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          resources: {{ include "kgents.resources" (list "nucleus.resources" .Values.nucleus.resources) }}
          securityContext:
            {{- include "kgents.containerSecurity" . | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/kgents }
            - { name: state, mountPath: /var/run/kgents/state, readOnly: true }
            - { name: tmp, mountPath: /tmp }
            {{- with .Values.nucleus.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: data
          persistentVolumeClaim: { claimName: {{ quote $claim }} }
        {{- include "kgents.stateVolume" . | nindent 8 }}
        - { name: tmp, emptyDir: {} }
        {{- with .Values.nucleus.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- else if gt $replicas 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "kgents.metadata" (list . "kgents") | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "kgents.selector" "nucleus" | nindent 6 }}
{{- end }}
