# The default for all devices. A ConfigMap `{{name}}.site.SITE` or `{{name}}.node.NODE` replaces all of it there.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{name}}
  labels:
    app: {{name}}
data:
  # host.dhow.internal is the node's own loopback address.
  SPIN_VARIABLE_BROKER: mqtt://host.dhow.internal:1883
  # Without a path. The forwarder posts to /readings.
  SPIN_VARIABLE_RECEIVER: http://host.dhow.internal:8000
