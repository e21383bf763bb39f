        - name: mysql
          image: mariadb:10.11
          args: [mariadbd, --bind-address=127.0.0.1]
          envFrom:
            - configMapRef: {name: pyql-rest-replica-mysql-config-<id>}
            - secretRef: {name: pyql-rest-replica-mysql-secrets-<id>}
          resources:
            requests: {cpu: 100m, memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: <claim>, mountPath: /var/lib/mysql, subPath: database}
            - {name: tmp, mountPath: /tmp}
            - {name: tmp, mountPath: /run/mysqld}
