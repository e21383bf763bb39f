# The public password abcd1234. Replace it with create_admin_secret.sh before the first start.
apiVersion: v1
kind: Secret
metadata:
  name: pyql-cluster-init-auth
  labels: {app: pyql-cluster}
data:
  PYQL_CLUSTER_INIT_ADMIN_PW: YWJjZDEyMzQ=
