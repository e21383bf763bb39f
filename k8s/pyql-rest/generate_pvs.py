#!/usr/bin/env python3
"""Applies volumes for replicas with a database as a side-car."""
import os
import sys

os.execvp("pyql", ["pyql", "k8s", "generate-pvs", "--rest", *sys.argv[1:]])
