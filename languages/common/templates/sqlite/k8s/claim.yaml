apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{name}}
  labels:
    app: {{name}}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 100Mi
