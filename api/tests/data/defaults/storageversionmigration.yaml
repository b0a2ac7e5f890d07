apiVersion: storagemigration.k8s.io/v1
kind: StorageVersionMigration
metadata: {name: pumps}
spec: {resource: {group: example.com, resource: pumps}}
---
{
  "apiVersion": "storagemigration.k8s.io/v1",
  "kind": "StorageVersionMigration",
  "metadata": {
    "name": "pumps"
  },
  "spec": {
    "resource": {
      "group": "example.com",
      "resource": "pumps"
    }
  }
}
