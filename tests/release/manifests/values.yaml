image: {repository: dhow}
api:
  publicNames: [192.0.2.1, 198.51.100.1]
  service: {type: NodePort, nodePort: 30443}
outerServices: [db.shop]
control:
  resources:
    requests: {cpu: 100m}
agent:
  replicas: 1
  resources:
    requests: {cpu: 100m, memory: 512Mi}
    limits: {cpu: 1500m, memory: 512Mi}
