apiVersion: {{name}}.example.com/v1
kind: Greeting
metadata:
  name: {{name}}-example
spec:
  recipient: World
