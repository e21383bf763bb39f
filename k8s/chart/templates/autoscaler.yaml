{{- if (.Values.autoscaling).enabled }}
{{- if hasKey .Values.autoscaling "minReplicas" }}
  {{- fail "set replicas instead of autoscaling.minReplicas: it is the minimum number of nodes" }}
{{- else if lt (int .Values.replicas) 3 }}
  {{- fail "autoscaling needs at least 3 replicas, because databases have 3 voters" }}
{{- end }}
{{ include "pyql.autoscaler" (dict "root" $ "name" (include "pyql.fullname" .) "min" .Values.replicas "autoscaling" .Values.autoscaling "resources" .Values.resources) }}
{{- end }}
