#!/bin/sh
# Deletes the claims and volumes of the nodes. Directories of hosts keep their files.
exec kubectl delete persistentvolumeclaims,persistentvolumes --selector app=pyql-cluster "$@"
