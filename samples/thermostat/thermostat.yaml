# Runs on a node that offers the I²C device `thermometer`, an LM75, and the GPIO lines `heater` and `window`.
#   dhow push samples/thermostat/thermostat.wasm thermostat:1.0
apiVersion: apps/v1
kind: Deployment
metadata: {name: thermostat}
spec:
  # The old Pod has to release the devices before the new one can be scheduled.
  strategy: {type: Recreate}
  selector: {matchLabels: {app: thermostat}}
  template:
    metadata: {labels: {app: thermostat}}
    spec:
      containers:
        - name: thermostat
          image: thermostat:1.0
          resources:
            limits:
              i2c.dhow.dev/thermometer: 1
              gpio.dhow.dev/heater: 1
              gpio.dhow.dev/window: 1
