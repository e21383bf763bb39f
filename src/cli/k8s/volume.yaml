apiVersion: v1
kind: PersistentVolume
metadata:
  name: <name>
  labels: {type: local, app: <app>}
spec:
  storageClassName: <class>
  capacity: {storage: 20Gi}
  accessModes: [ReadWriteOnce]
  hostPath: {path: /mnt/<name>, type: DirectoryOrCreate}
