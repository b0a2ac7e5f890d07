# Only `dhow dev` applies this folder. Keep real passwords out of it.
apiVersion: v1
kind: Secret
metadata:
  name: {{name}}-db
stringData:
  # In a Pod, `localhost` is the Pod itself, and `host.dhow.internal` is your machine.
  url: postgres://postgres:postgres@host.dhow.internal:5432/postgres?sslmode=disable
