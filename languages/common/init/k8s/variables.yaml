# The variables that the project sets. Those of the Secret `{{name}}-env` override them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{name}}-defaults
  labels:
    app: {{name}}
data:
  {{variables}}
