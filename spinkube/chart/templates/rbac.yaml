{{- if .Values.rbac.create }}
---
# Reads resources and their Services' endpoints, writes their status, and makes AgentCards for annotated Services.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kgents-controller
rules:
  - apiGroups: [a2a.kgents.io, policy.kgents.io, reflex.kgents.io, routing.kgents.io, kgents.io]
    resources: [agentcards, policies, budgets, reflexes, routingexamples, pheromones]
    verbs: [list, watch]
  - apiGroups: [a2a.kgents.io, policy.kgents.io, reflex.kgents.io, routing.kgents.io, kgents.io]
    resources: [agentcards/status, policies/status, budgets/status, reflexes/status, routingexamples/status, pheromones/status]
    verbs: [patch]
  - apiGroups: [a2a.kgents.io]
    resources: [agentcards]
    verbs: [create, patch, delete]
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: kgents-controller
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: kgents-controller }
subjects: [{ kind: ServiceAccount, name: kgents-controller, namespace: {{ $.Release.Namespace }} }]
---
# Leader election, and Events about the controller itself, also when the ClusterRole is revoked.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "kgents.metadata" (list $ "kgents-controller") | nindent 2 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [kgents-controller]
    verbs: [get, patch, update]
  - apiGroups: [apps]
    resources: [deployments]
    resourceNames: [kgents-controller]
    verbs: [get]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
  # The CAs with which the controller verifies the nucleus.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [kgents-sidecar]
    verbs: [list, watch]
  {{- if include "kgents.hasSpinKube" . }}
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [kgents-spinkube]
    verbs: [get]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [kgents-gateway-token]
    verbs: [get, create, patch]
  - apiGroups: [core.spinkube.dev]
    resources: [spinapps]
    verbs: [list, create, patch, delete]
  - apiGroups: [core.spinkube.dev]
    resources: [spinappexecutors]
    verbs: [create, patch]
  # Sets the grace period of the gateway's pods.
  - apiGroups: [apps]
    resources: [deployments]
    resourceNames: [kgents-gateway]
    verbs: [patch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "kgents.metadata" (list $ "kgents-controller") | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: kgents-controller }
subjects: [{ kind: ServiceAccount, name: kgents-controller, namespace: {{ $.Release.Namespace }} }]
---
# Verifies the tokens of pods and the logins of users.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kgents-nucleus
rules:
  - nonResourceURLs: [/.well-known/openid-configuration, /openid/v1/jwks]
    verbs: [get]
  - apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests]
    verbs: [get, delete]
  - apiGroups: [authorization.k8s.io]
    resources: [subjectaccessreviews]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: kgents-nucleus
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: kgents-nucleus }
subjects: [{ kind: ServiceAccount, name: kgents, namespace: {{ $.Release.Namespace }} }]
---
# Publishes the mesh key for sidecars.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "kgents.metadata" (list $ "kgents-nucleus") | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [kgents-sidecar]
    verbs: [list, watch, patch]
  - apiGroups: [injection.kgents.io]
    resources: [meshkeys]
    resourceNames: [kgents-sidecar]
    verbs: [list, watch, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "kgents.metadata" (list $ "kgents-nucleus") | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: kgents-nucleus }
subjects: [{ kind: ServiceAccount, name: kgents, namespace: {{ $.Release.Namespace }} }]
---
# What reflexes may do in the namespaces where it is bound, if a policy permits it too.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kgents-reflex-actions
rules:
  - apiGroups: [apps]
    resources: [deployments, deployments/scale]
    verbs: [patch]
  - apiGroups: [a2a.kgents.io]
    resources: [agentcards]
    verbs: [get]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
{{- range .Values.reflexes.namespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: kgents-reflex-actions
  namespace: {{ quote . }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: kgents-reflex-actions }
subjects: [{ kind: ServiceAccount, name: kgents, namespace: {{ $.Release.Namespace }} }]
{{- end }}
---
# Merges proposals in the namespaces where it is bound.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kgents-proposals
rules:
  - apiGroups: [kgents.io]
    resources: [proposals]
    verbs: [list]
  - apiGroups: [kgents.io]
    resources: [proposals/status]
    verbs: [patch]
  - apiGroups: [a2a.kgents.io, policy.kgents.io, reflex.kgents.io, routing.kgents.io]
    resources: [agentcards, policies, budgets, reflexes, routingexamples]
    verbs: [get, create, update, delete]
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [get, update]
{{- range .Values.proposals.namespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: kgents-proposals
  namespace: {{ quote . }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: kgents-proposals }
subjects: [{ kind: ServiceAccount, name: kgents, namespace: {{ $.Release.Namespace }} }]
{{- end }}
---
# Added to the built-in role `view`.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kgents-view
  labels:
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [a2a.kgents.io, policy.kgents.io, reflex.kgents.io, routing.kgents.io, kgents.io]
    resources: [agentcards, policies, budgets, reflexes, routingexamples, pheromones, proposals]
    verbs: [get, list, watch]
---
# Added to `edit` and `admin`. Budgets are left out, like ResourceQuotas.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kgents-edit
  labels:
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [a2a.kgents.io, policy.kgents.io, reflex.kgents.io, routing.kgents.io, kgents.io]
    resources: [agentcards, policies, reflexes, routingexamples, pheromones, proposals]
    verbs: [create, update, patch, delete, deletecollection]
---
# With the Role kgents-connect, allows `kgents --context`.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kgents-login
rules:
  - apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests]
    verbs: [create]
---
# Reaches the nucleus through the API server.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "kgents.metadata" (list $ "kgents-connect") | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [pods/portforward]
    {{- if include "kgents.stateSecret" . }}
    verbs: [get, create]
  # The replicas' pods have random names, which a rule cannot select.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
    {{- else }}
    resourceNames: [kgents-0]
    verbs: [get, create]
    {{- end }}
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [kgents-sidecar]
    verbs: [get]
---
# Makes a user a member of the Cedar group `kgents-admins`.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "kgents.metadata" (list $ "kgents-admin") | nindent 2 }}
rules:
  - apiGroups: [kgents.io]
    resources: [meshes]
    verbs: [admin]
{{- with concat .Values.access.users .Values.access.admins }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: kgents-login
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: kgents-login }
subjects: {{ toJson . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "kgents.metadata" (list $ "kgents-connect") | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: kgents-connect }
subjects: {{ toJson . }}
{{- end }}
{{- with .Values.access.admins }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "kgents.metadata" (list $ "kgents-admin") | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: kgents-admin }
subjects: {{ toJson . }}
{{- end }}
{{- end }}
