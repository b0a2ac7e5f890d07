# Runs on a node that was started with `--serial-port sensor=/dev/ttyUSB0`, and logs the lines that the device sends.
#   dhow push samples/sensor/sensor.wasm sensor:1.0
apiVersion: apps/v1
kind: Deployment
metadata: {name: sensor}
spec:
  # The old Pod has to release the port before the new one can be scheduled.
  strategy: {type: Recreate}
  selector: {matchLabels: {app: sensor}}
  template:
    metadata: {labels: {app: sensor}}
    spec:
      containers:
        - name: sensor
          image: sensor:1.0
          resources:
            limits: {serial.dhow.dev/sensor: 1}
