#!/bin/sh
# Applies the Secret with an admin's join token.
exec pyql k8s create-secret-join-token "$@"
