apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: <name>
  labels: {app: pyql-rest}
spec:
  replicas: <replicas>
  serviceName: <name>
  selector:
    matchLabels: {app: pyql-rest, pyql-rest-set: <name>}
  template:
    metadata:
      labels:
        app: pyql-rest
        pyql-rest-set: <name>
        pyql-rest-cluster-id: "<id>"
        pyql-rest-cluster-name: "<cluster>"
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30
      enableServiceLinks: false
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {pyql-rest-cluster-id: "<id>"}
      securityContext:
        runAsNonRoot: true
        runAsUser: 900
        runAsGroup: 900
        seccompProfile: {type: RuntimeDefault}
        sysctls:
          - {name: net.ipv4.ip_unprivileged_port_start, value: "0"}
      initContainers:
        # A directory of the host belongs to root, and fsGroup does not apply to it.
        - name: own-volume
          image: <image>
          imagePullPolicy: IfNotPresent
          command: [install, --directory, --owner=900, --group=900, --mode=700, /mnt/pyql-rest/data, /mnt/pyql-rest/database]
          securityContext:
            runAsNonRoot: false
            runAsUser: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL], add: [CHOWN, DAC_OVERRIDE, FOWNER]}
          resources:
            requests: {cpu: 10m, memory: 16Mi}
          volumeMounts:
            - {name: <claim>, mountPath: /mnt/pyql-rest}
      containers:
        - name: pyql-rest
          image: <image>
          imagePullPolicy: IfNotPresent
          args: [rest]
          # The path of a SQLite file is relative to it.
          workingDir: /mnt/pyql-rest/database
          envFrom:
            - configMapRef: {name: pyql-rest-cluster-config-<id>}
            - configMapRef: {name: <config>}
            - secretRef: {name: <secret>}
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: PYQL_HTTP, value: "0.0.0.0:$(PYQL_PORT)"}
            - {name: PYQL_ADVERTISE, value: "$(POD).<name>.$(NAMESPACE).svc:$(PYQL_PORT)"}
            - {name: PYQL_VOLUME_PATH, value: /mnt/pyql-rest/data}
            - {name: PYQL_CLUSTER_ACTION, value: <action>}
          ports:
            - {name: http, containerPort: <port>}
          startupProbe:
            httpGet: {path: /pyql/node, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 300
          # It does not depend on other processes, since a restart would not bring them back.
          livenessProbe:
            httpGet: {path: /pyql/node, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /cluster/pyql/ready, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 2
          resources:
            requests: {cpu: 100m, memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: <claim>, mountPath: /mnt/pyql-rest}
            - {name: tmp, mountPath: /tmp}
<sidecar>
      volumes:
        - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
    - metadata:
        name: <claim>
      spec:
        storageClassName: <class>
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
---
apiVersion: v1
kind: Service
metadata:
  name: <name>
  labels: {app: pyql-rest}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: pyql-rest, pyql-rest-set: <name>}
  ports:
    - {name: http, port: <port>, targetPort: http}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: <name>
  labels: {app: pyql-rest}
spec:
  podSelector:
    matchLabels: {app: pyql-rest, pyql-rest-set: <name>}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: http}]
      from:
        - namespaceSelector: {}
          podSelector:
            matchLabels: {app: pyql-cluster}
