# Leads clients to the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-lb
  labels: {app: {{ .Release.Name }}}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {app: {{ .Release.Name }}}
  ports:
    - {name: http, port: 80, targetPort: http}
    - {name: postgresql, port: 5432, targetPort: postgresql}
