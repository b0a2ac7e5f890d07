apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{name}}
  labels:
    app: {{name}}
spec:
  selector:
    matchLabels:
      app: {{name}}
  template:
    metadata:
      labels:
        app: {{name}}
      annotations:
        # Each device gets a permanent claim, and its own Secret and settings if they exist.
        dhow.dev/per-node: volume/outbox, secret/{{name}}-tls, configmap/{{name}}
        dhow.dev/per-site: configmap/{{name}}
    spec:
      # nodeSelector: {role: gateway}
      containers:
        - name: {{name}}
          image: {{name}}
          envFrom:
            - configMapRef: {name: {{name}}}
          env:
            - name: SPIN_VARIABLE_DEVICE
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
            # - {name: DHOW_CLIENT_CERT_FILE, value: /tls/tls.crt}
            # - {name: DHOW_CLIENT_KEY_FILE, value: /tls/tls.key}
            # - {name: SSL_CERT_FILE, value: /tls/ca.crt}
          volumeMounts:
            # The database `outbox` is stored in the volume of the same name.
            - {name: outbox, mountPath: /data}
            - {name: tls, mountPath: /tls}
          resources:
            requests: {cpu: 10m, memory: 16Mi}
            limits: {memory: {{memory}}}
      volumes:
        - name: outbox
          ephemeral:
            volumeClaimTemplate:
              metadata:
                labels:
                  app: {{name}}
              spec:
                accessModes: [ReadWriteOnce]
                resources:
                  requests: {storage: 100Mi}
        - name: tls
          secret:
            secretName: {{name}}-tls
            optional: true
