#!/bin/sh
# Deletes all seeds and replicas with their volumes. Directories of hosts keep their files.
exec kubectl delete --selector app=pyql-rest "$@" \
    horizontalpodautoscalers,statefulsets,services,networkpolicies,roles,rolebindings,configmaps,secrets,persistentvolumeclaims,persistentvolumes
