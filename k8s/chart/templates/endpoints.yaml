{{- $app := include "pyql.fullname" . -}}
{{- range .Values.agents }}
{{- $name := printf "%s-%s" $app .name }}
{{- include "pyql.checkName" $name }}
{{- $resources := .resources | default (dict "requests" (dict "cpu" "100m" "memory" "128Mi")) }}
{{- $min := (.autoscaling).minReplicas | default 2 }}
{{- $annotations := dict }}
{{- if (.autoscaling).enabled }}
{{- if or (ne .action "join") (.env).PYQL_DB }}
  {{- fail (printf "autoscaling of %s needs the action join and no PYQL_DB: each pod keeps its own SQLite mirror" $name) }}
{{- end }}
{{- $_ := set $annotations "pyql/remove-on-scale-down" "true" }}
---
{{ include "pyql.autoscaler" (dict "root" $ "name" $name "labels" (dict "app" "pyql-rest") "min" $min "autoscaling" .autoscaling "resources" $resources) }}
{{- end }}
---
# The agent of one database.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "pyql.metadata" (dict "root" $ "labels" (dict "app" "pyql-rest") "annotations" $annotations) | nindent 2 }}
spec:
  replicas: {{ if (.autoscaling).enabled }}{{ include "pyql.currentPods" (list $ $name $min) }}{{ else }}1{{ end }}
  serviceName: {{ $name }}
  selector:
    matchLabels: {app: pyql-rest, pyql-rest-set: {{ $name }}}
  template:
    metadata:
      {{- $labels := merge (dict "app" "pyql-rest" "pyql-rest-set" $name) ($.Values.podLabels | default dict) }}
      {{- include "pyql.metadata" (dict "root" $ "labels" $labels "annotations" $.Values.podAnnotations) | nindent 6 }}
    spec:
      automountServiceAccountToken: false
      {{- with .affinity }}
      affinity: {{ toJson . }}
      {{- end }}
      {{- include "pyql.podWithClaim" $ | nindent 6 }}
      containers:
        - name: pyql-rest
          image: {{ include "pyql.image" $ }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          args: [agent]
          envFrom:
            - secretRef: {name: {{ .secretName }}}
          env:
            - {name: PYQL_HTTP, value: "0.0.0.0:80"}
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: PYQL_ADVERTISE, value: "$(POD).{{ $name }}.{{ $.Release.Namespace }}.svc:80"}
            - {name: PYQL_VOLUME_PATH, value: /mnt/pyql-cluster/data}
            - {name: PYQL_CLUSTER_SVC, value: "{{ $app }}-lb.{{ $.Release.Namespace }}.svc:80"}
            - {name: PYQL_DATABASE, value: {{ .database | quote }}}
            - {name: PYQL_CLUSTER_ACTION, value: {{ .action }}}
            {{- if (.autoscaling).enabled }}
            - {name: PYQL_DB, value: "sqlite:/mnt/pyql-cluster/data/mirror.db"}
            {{- end }}
            {{- if $.Values.tls.required }}
            - {name: PYQL_TLS_CA, value: /etc/pyql/tls/ca.crt}
            {{- end }}
            {{- range $variable, $value := .env }}
            - {name: {{ $variable }}, value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}}
            {{- end }}
          ports:
            - {name: http, containerPort: 80}
          {{- include "pyql.container" $ | nindent 10 }}
          resources: {{ toJson $resources }}
          volumeMounts:
            - {name: {{ $app }}-db, mountPath: /mnt/pyql-cluster}
            - {name: tmp, mountPath: /tmp}
            {{- if $.Values.tls.required }}
            - {name: tls, mountPath: /etc/pyql/tls, readOnly: true}
            {{- end }}
            {{- range .extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- if $.Values.tls.required }}
        - name: tls
          secret: {secretName: {{ $.Values.tls.secretName }}, items: [{key: ca.crt, path: ca.crt}]}
        {{- end }}
        {{- range .extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  {{- include "pyql.claim" (list $ (.size | default $.Values.storage.size)) | nindent 2 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "pyql.metadata" (dict "root" $ "labels" (dict "app" "pyql-rest")) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: pyql-rest, pyql-rest-set: {{ $name }}}
  ports:
    - {name: http, port: 80, targetPort: http}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  {{- include "pyql.metadata" (dict "root" $ "labels" (dict "app" "pyql-rest")) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {app: pyql-rest, pyql-rest-set: {{ $name }}}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: http}]
      from:
        - podSelector:
            matchLabels: {app: {{ $app }}}
{{- end }}
