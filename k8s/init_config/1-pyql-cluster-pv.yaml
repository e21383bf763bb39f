# Directories of the host, for a trial on one machine. `generate_pvs.py` makes more.
apiVersion: v1
kind: PersistentVolume
metadata:
  name: pyql-pv-volume-00
  labels: {type: local, app: pyql-cluster}
spec:
  storageClassName: pyql-pv-manual-sc
  capacity: {storage: 20Gi}
  accessModes: [ReadWriteOnce]
  hostPath: {path: /mnt/pyql-pv-volume-00, type: DirectoryOrCreate}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: pyql-pv-volume-01
  labels: {type: local, app: pyql-cluster}
spec:
  storageClassName: pyql-pv-manual-sc
  capacity: {storage: 20Gi}
  accessModes: [ReadWriteOnce]
  hostPath: {path: /mnt/pyql-pv-volume-01, type: DirectoryOrCreate}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: pyql-pv-volume-02
  labels: {type: local, app: pyql-cluster}
spec:
  storageClassName: pyql-pv-manual-sc
  capacity: {storage: 20Gi}
  accessModes: [ReadWriteOnce]
  hostPath: {path: /mnt/pyql-pv-volume-02, type: DirectoryOrCreate}
