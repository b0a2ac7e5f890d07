apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: greetings.{{name}}.example.com
spec:
  group: {{name}}.example.com
  scope: Namespaced
  names: {kind: Greeting, singular: greeting, plural: greetings}
  versions:
    - name: v1
      served: true
      storage: true
      subresources:
        status: {}
      schema:
        openAPIV3Schema:
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              required: [recipient]
              properties:
                recipient: {type: string, minLength: 1}
            status:
              type: object
              properties:
                observedGeneration: {type: integer}
