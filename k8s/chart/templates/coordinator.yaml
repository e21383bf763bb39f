{{- if (.Values.coordinator).enabled }}
{{- $app := include "pyql.fullname" . }}
{{- $name := print $app "-coordinator" }}
{{- include "pyql.checkName" $name }}
{{- /* An upgrade with --reuse-values misses the defaults of values.yaml. */}}
{{- $own := .Values.coordinator }}
{{- if not (and $own.database $own.secretName) }}
  {{- fail "coordinator.enabled needs coordinator.database and coordinator.secretName" }}
{{- else if (.Values.proxy).secretName }}
  {{- fail "proxies have no shards: set either proxy.secretName or coordinator.enabled" }}
{{- end }}
{{- range .Values.agents }}
  {{- if eq .name "coordinator" }}
    {{- fail "with coordinator.enabled, no agent can have the name coordinator" }}
  {{- end }}
{{- end }}
{{- $labels := dict "app" $name }}
{{- $resources := $own.resources | default (dict "requests" (dict "cpu" "250m" "memory" "256Mi")) }}
{{- $security := include "pyql.override" (list "pyql.securityContext" .Values.securityContext) }}
# The coordinators of a sharded database. They store no rows, so each pod sets itself up from the shards.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  {{- include "pyql.metadata" (dict "root" $ "labels" $labels) | nindent 2 }}
spec:
  replicas: {{ dig "replicas" 2 $own }}
  # An old pod stays until a new pod has reached the shards.
  strategy:
    rollingUpdate: {maxUnavailable: 0}
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      {{- include "pyql.metadata" (dict "root" $ "labels" (merge (dict) $labels (.Values.podLabels | default dict)) "annotations" .Values.podAnnotations) | nindent 6 }}
    spec:
      automountServiceAccountToken: false
      {{- with $own.affinity }}
      affinity: {{ toJson . }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: {{ $name }}}
      {{- end }}
      {{- include "pyql.pod" . | nindent 6 }}
      initContainers:
        - name: read-shards
          image: {{ include "pyql.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command:
            - sh
            - -euc
            - |
              # initdb refuses a user without a name.
              echo "pyql_coordinator:x:`id -u`:`id -g`::/tmp:/bin/sh" >/setup/passwd
              exec pyql shard "$@" >/setup/coordinator.sql
            - read-shards
          args:
            - {{ print "--database=" $own.database | quote }}
            - --nodes={{ $app }}-lb.{{ .Release.Namespace }}.svc:5432
            {{- if .Values.tls.required }}
            - --tls-ca=/etc/pyql/tls/ca.crt
            {{- end }}
            {{- range $own.args }}
            - {{ quote . }}
            {{- end }}
          env:
            {{- range list "PYQL_USER" "PYQL_PASSWORD" }}
            - name: {{ . }}
              valueFrom: {secretKeyRef: {name: {{ quote $own.secretName }}, key: {{ . }}}}
            {{- end }}
          securityContext:
            {{- $security | nindent 12 }}
          resources: {{ toJson $resources }}
          volumeMounts:
            - {name: setup, mountPath: /setup}
            {{- if .Values.tls.required }}
            - {name: tls, mountPath: /etc/pyql/tls, readOnly: true}
            {{- end }}
      containers:
        - name: postgres
          image: {{ $own.image | default "postgres:15" | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command:
            - sh
            - -euc
            - |
              {{- .Files.Get "files/start-coordinator" | trim | nindent 14 }}
            - start-coordinator
          {{- $settings := dict }}
          {{- if .Values.tls.secretName }}
            {{- $settings = dict "ssl" "on" "ssl_cert_file" "/etc/pyql/tls/tls.crt" "ssl_key_file" "/etc/pyql/tls/tls.key" }}
          {{- end }}
          {{- with mergeOverwrite $settings ($own.settings | default dict) }}
          args:
            {{- range $setting, $value := . }}
            - {{ printf "--%s=%s" $setting (kindIs "string" $value | ternary $value (toJson $value)) | quote }}
            {{- end }}
          {{- end }}
          env:
            - {name: SETUP, value: /setup/coordinator.sql}
            - {name: CLIENT_CONNECTIONS, value: {{ ternary "hostssl" "host" .Values.tls.required }}}
            - {name: PGDATA, value: /tmp/data}
            # With these, "kubectl exec POD -- psql" logs in as the superuser.
            - {name: PGHOST, value: /tmp/data}
            - {name: PGDATABASE, value: {{ quote $own.database }}}
            {{- range list "PYQL_USER" "PYQL_PASSWORD" }}
            - name: {{ . }}
              valueFrom: {secretKeyRef: {name: {{ quote $own.secretName }}, key: {{ . }}}}
            {{- end }}
          ports:
            - {name: postgresql, containerPort: 5432}
          # It does not depend on the shards, since queries on the other shards go on when one is down.
          readinessProbe:
            exec: {command: [pg_isready, --host=127.0.0.1]}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 2
          lifecycle:
            # The Service stops sending new clients.
            preStop:
              exec: {command: [sleep, "5"]}
          securityContext:
            {{- $security | nindent 12 }}
          resources: {{ toJson $resources }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: setup, mountPath: /setup, readOnly: true}
            - {name: setup, mountPath: /etc/passwd, subPath: passwd, readOnly: true}
            {{- if .Values.tls.secretName }}
            - {name: tls, mountPath: /etc/pyql/tls, readOnly: true}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: setup, emptyDir: {}}
        {{- with .Values.tls.secretName }}
        - {name: tls, secret: {secretName: {{ . }}, defaultMode: 0440}}
        {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "pyql.metadata" (dict "root" $ "labels" $labels "annotations" ($own.service).annotations) | nindent 2 }}
spec:
  type: {{ ($own.service).type | default "ClusterIP" }}
  selector: {app: {{ $name }}}
  ports:
    - {name: postgresql, port: 5432, targetPort: postgresql}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  {{- include "pyql.metadata" (dict "root" $ "labels" $labels) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {app: {{ $name }}}
  policyTypes: [Ingress]
  ingress:
    # Add "from" to admit only some clients.
    - ports: [{port: postgresql}]
{{- end }}
