apiVersion: resource.k8s.io/v1
kind: DeviceTaintRule
metadata: {name: worn}
spec:
  deviceSelector: {driver: pumps.example.com}
  taint: {key: worn, effect: NoSchedule}
---
{
  "apiVersion": "resource.k8s.io/v1",
  "kind": "DeviceTaintRule",
  "metadata": {
    "name": "worn",
    "generation": 1
  },
  "spec": {
    "deviceSelector": {
      "driver": "pumps.example.com"
    },
    "taint": {
      "key": "worn",
      "effect": "NoSchedule"
    }
  }
}
