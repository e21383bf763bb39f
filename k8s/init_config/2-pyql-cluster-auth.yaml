# No password is shipped. New pods do not start until create_admin_secret.sh has set one.
apiVersion: v1
kind: Secret
metadata:
  name: pyql-cluster-init-auth
  labels: {app: pyql-cluster}
