#!/usr/bin/env python3
"""Applies volumes for nodes."""
import os
import sys

os.execvp("pyql", ["pyql", "k8s", "generate-pvs", *sys.argv[1:]])
