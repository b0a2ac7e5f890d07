apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: factors}
spec:
  rules:
    - host: factors.localhost
      http:
        paths:
          - path: /api
            pathType: Prefix
            backend:
              service: {name: api, port: {name: http}}
          - path: /
            pathType: Prefix
            backend:
              service: {name: web, port: {name: http}}
