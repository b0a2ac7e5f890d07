apiVersion: apps/v1
kind: Deployment
metadata: {name: meter}
spec:
  selector:
    matchLabels: {app: meter}
  template:
    metadata:
      labels: {app: meter}
    spec:
      initContainers:
        - {name: first, image: meter, command: [/usr/local/bin/probe, first]}
      containers:
        - name: meter
          image: meter
          command: [./meter, stay]
          env:
            - {name: DEVICE, value: /dev/meter}
            - {name: ADDRESS, value: "127.0.0.1:8080"}
          readinessProbe:
            exec: {command: [probe, ready]}
            periodSeconds: 1
            timeoutSeconds: 30
          resources:
            limits: {serial.dhow.dev/meter: 1}
