#!/bin/sh
# Applies the Secret with the password of "admin".
exec pyql k8s create-admin-secret "$@"
