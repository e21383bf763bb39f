# The stable names of the pods.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {app: {{ .Release.Name }}}
spec:
  clusterIP: None
  # No pod is ready before most of them have found each other.
  publishNotReadyAddresses: true
  selector: {app: {{ .Release.Name }}}
  ports:
    - {name: http, port: 80, targetPort: http}
    - {name: postgresql, port: 5432, targetPort: postgresql}
    - {name: peer, port: 7433, targetPort: peer}
