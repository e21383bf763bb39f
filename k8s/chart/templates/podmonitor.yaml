{{- if .Values.monitoring.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{ mergeOverwrite (dict "app" .Release.Name) .Values.monitoring.labels | toJson }}
spec:
  selector:
    matchLabels: {app: {{ .Release.Name }}}
  podMetricsEndpoints:
    - {port: http, path: /metrics}
{{- end }}
