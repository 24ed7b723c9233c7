{{- $hasDatabase := include "kgents.stateSecret" . }}
{{- with (lookup "v1" "ConfigMap" .Release.Namespace "kgents").data }}
{{- $before := (get . "mesh.yaml" | fromYaml).trust_domain | default "mesh.local" }}
{{- $after := $.Values.mesh.trust_domain | default "mesh.local" }}
{{- if and (ne $before $after) (ne $after ($.Values.confirmTrustDomain | default "")) }}
{{- fail (printf "changing mesh.trust_domain from %s to %s changes every identity; keep it, or set confirmTrustDomain=%s" $before $after $after) }}
{{- end }}
{{- end -}}
{{- /* `helm template` does not print NOTES.txt. */ -}}
{{- range include "kgents.warnings" . | splitList "\n" | compact -}}
# {{ . }}
{{ end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "kgents.metadata" (list . "kgents") | nindent 2 }}
data:
  mesh.yaml: |
    {{- include "kgents.meshFile" . | nindent 4 }}
  defaults.cedar: |
    {{- .Files.Get "files/defaults.cedar" | trim | nindent 4 }}
    {{- if include "kgents.choosesEnforcement" . }}

    // A pod may use its own permits in calls that it makes for no user.
    @id("pods-act-alone")
    permit (principal is Agent, action == Action::"act-alone", resource);
    {{- end }}
  reflexes.cedar: |
    {{- .Files.Get "files/reflexes.cedar" | trim | nindent 4 }}
  budget.yaml: |
    apiVersion: policy.kgents.io/v1
    kind: Budget
    metadata: { name: mesh }
    spec: { account: mesh, tokens: {{ int64 .Values.budget.tokens }}, window: {{ .Values.budget.window | default "day" }}{{ with .Values.budget.perUser }}, perUser: {{ toJson . }}{{ end }} }
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "kgents.metadata" (list . "kgents") | nindent 2 }}
  {{- with .Values.nucleus.serviceAccountAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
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
    {{- /* Traefik reads the protocol from the port's name. */}}
    - { name: http{{ if include "kgents.requiresTls" . }}s, appProtocol: https{{ end }}, port: 8420, targetPort: http }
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
{{- if ne ((.Values.state).migration | default "") "import" }}
---
apiVersion: apps/v1
kind: {{ if $hasDatabase }}Deployment{{ else }}StatefulSet{{ end }}
metadata:
  {{- include "kgents.metadata" (list . "kgents") | nindent 2 }}
spec:
  {{- if $hasDatabase }}
  replicas: {{ .Values.nucleus.replicas | default 1 }}
  strategy:
    rollingUpdate: { maxUnavailable: 0, maxSurge: 1 }
  {{- else }}
  # One process owns a mesh's state.
  replicas: 1
  # With ordered pods, an upgrade cannot replace a pod that never became ready.
  podManagementPolicy: Parallel
  serviceName: kgents-admin
  {{- end }}
  selector:
    matchLabels:
      {{- include "kgents.selector" "nucleus" | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "kgents.podLabels" (list "nucleus" .Values.nucleus) | nindent 8 }}
      annotations:
        # The other files are reloaded without a restart.
        checksum/mesh: {{ include "kgents.meshFile" . | sha256sum }}
        {{- $annotations := .Values.nucleus.podAnnotations | default dict }}
        {{- if $hasDatabase }}
        {{- $annotations = merge (dict) $annotations (dict "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" "data,tmp") }}
        {{- end }}
        {{- with $annotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: kgents
      {{- $placement := .Values.nucleus }}
      {{- if and $hasDatabase (not $placement.affinity) (not $placement.topologySpreadConstraints) }}
      {{- /* The scheduler ignores both spread constraints below if the nodes have no zone. */}}
      {{- $term := dict "topologyKey" "kubernetes.io/hostname" "matchLabelKeys" (list "pod-template-hash") "labelSelector" (dict "matchLabels" (include "kgents.selector" "nucleus" | fromYaml)) }}
      {{- $apart := dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $term)) }}
      {{- $placement = set (deepCopy $placement) "affinity" (dict "podAntiAffinity" $apart) }}
      {{- end }}
      {{- include "kgents.pod" (list . $placement) | nindent 6 }}
      {{- if or $hasDatabase (.Values.mesh).drain_timeout }}
      # Besides the drain: the `preStop` delay, up to 15 s of waiting for a leader, and the last writes.
      terminationGracePeriodSeconds: {{ include "kgents.gracePeriod" . }}
      {{- end }}
      {{- if $hasDatabase }}
      topologySpreadConstraints:
        {{- with .Values.nucleus.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels:
              {{- include "kgents.selector" "nucleus" | nindent 14 }}
        {{- end }}
        {{- end }}
      {{- end }}
      containers:
        - name: nucleus
          image: {{ include "kgents.image" (list . "base") | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [up, /etc/kgents{{ if .Values.spinkube.serve }}, --gateway-only{{ end }}]
          terminationMessagePolicy: FallbackToLogsOnError
          {{- if $hasDatabase }}
          env:
            {{- include "kgents.stateEnv" . | nindent 12 }}
            - name: KGENTS_ADVERTISE
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            {{- with .Values.nucleus.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          # The pod keeps listening until every node has removed it from the Service.
          lifecycle:
            preStop: { sleep: { seconds: 5 } }
          {{- else if .Values.nucleus.env }}
          env: {{ toJson .Values.nucleus.env }}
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
            {{- /* A new leader holds its connections while it opens the state. If it left the Service then,
                   they would be refused. Three timeouts last as long as callers wait. */}}
            timeoutSeconds: {{ if $hasDatabase }}10{{ else }}2{{ end }}
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            timeoutSeconds: 5
            {{- /* A new leader answers nothing while it opens the state, as in a start. */}}
            failureThreshold: {{ if $hasDatabase }}60{{ else }}6{{ end }}
          resources: {{ include "kgents.resources" (list "nucleus.resources" .Values.nucleus.resources) }}
          securityContext:
            {{- include "kgents.containerSecurity" . | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/kgents }
            - { name: mesh, mountPath: /etc/kgents, readOnly: true }
            - { name: tmp, mountPath: /tmp }
            {{- if $hasDatabase }}
            - { name: state, mountPath: /var/run/kgents/state, readOnly: true }
            {{- end }}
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
  {{- if $hasDatabase }}
        - { name: data, emptyDir: {} }
        {{- include "kgents.stateVolume" . | nindent 8 }}
  {{- else if .Values.persistence.existingClaim }}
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
{{- end }}
