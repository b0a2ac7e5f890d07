apiVersion: v1
kind: Pod
metadata: {name: forward}
spec:
  nodeName: board
  containers: [{name: main, image: "forward:1"}]
---
apiVersion: v1
kind: Pod
metadata: {name: panic}
spec:
  nodeName: board
  restartPolicy: Never
  containers: [{name: main, image: "tool:1", args: [panic]}]
---
apiVersion: v1
kind: Pod
metadata: {name: hog}
spec:
  nodeName: board
  restartPolicy: Never
  containers: [{name: main, image: "tool:1", args: [hog], resources: {limits: {memory: 32Mi}}}]
---
apiVersion: v1
kind: Pod
metadata: {name: spin}
spec:
  nodeName: board
  terminationGracePeriodSeconds: 1
  containers: [{name: main, image: "spin:1", resources: {limits: {cpu: 100m}}}]
