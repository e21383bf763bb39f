# Evictions leave a majority of three or more nodes.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels: {app: {{ .Release.Name }}}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: {{ .Release.Name }}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  labels: {app: {{ .Release.Name }}}
spec:
  podSelector:
    matchLabels: {app: {{ .Release.Name }}}
  policyTypes: [Ingress]
  ingress:
    # Add "from" to admit only some clients, beside the nodes and endpoints.
    - ports: [{port: http}, {port: postgresql}]
    - ports: [{port: peer}]
      from:
        - podSelector:
            matchLabels: {app: {{ .Release.Name }}}
        - podSelector:
            matchLabels: {job-name: {{ .Release.Name }}-recover}
