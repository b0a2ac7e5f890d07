apiVersion: v2
name: dhow
description: Kubernetes for WebAssembly, in unprivileged Pods of an existing cluster
type: application
version: 0.7.0
appVersion: 0.7.0
