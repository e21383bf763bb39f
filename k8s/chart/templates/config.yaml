{{- $app := include "pyql.fullname" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $app }}-config
  {{- include "pyql.metadata" (dict "root" $) | nindent 2 }}
data:
  # Where agents reach the nodes: the value for --pyqlclustersvc. The nodes do not read it.
  PYQL_CLUSTER_SVC: {{ $app }}-lb.{{ .Release.Namespace }}.svc.cluster.local
  # Must be the port "http" of the StatefulSet.
  PYQL_PORT: "80"
  {{- include "pyql.settings" . }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $app }}
  {{- include "pyql.metadata" (dict "root" $ "annotations" .Values.serviceAccount.annotations) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $app }}
  {{- include "pyql.metadata" (dict "root" $) | nindent 2 }}
rules:
  # The wanted number of pods tells a scale-down from a restart.
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $app }}{{ range .Values.agents }}{{ if (.autoscaling).enabled }}, {{ $app }}-{{ .name }}{{ end }}{{ end }}]
    verbs: [get]
  # The first pod creates no cluster while another volume may hold one.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list]
  # A pod tells its address before DNS does, and on which machine it runs.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $app }}
  {{- include "pyql.metadata" (dict "root" $) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $app }}}
subjects:
  - {kind: ServiceAccount, name: {{ $app }}}
{{- if .Values.zones.read }}
{{- $zones := printf "%s-zones" $app }}
{{- if ne .Release.Namespace "default" }}
  {{- $zones = printf "%s:%s" .Release.Namespace $zones }}
{{- end }}
---
# The labels of the machines have their zones. Without this the nodes run, but may know no zones.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $zones }}
  {{- include "pyql.metadata" (dict "root" $) | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $zones }}
  {{- include "pyql.metadata" (dict "root" $) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $zones }}}
subjects:
  # Must be the namespace of the pods.
  - {kind: ServiceAccount, name: {{ $app }}, namespace: {{ quote .Release.Namespace }}}
{{- end }}
