# The parts that several kinds of the Gateway API share.
#
# In all files of this folder, never remove a version or a field that a release served: older agents watch those
# versions, and reading an object prunes its unknown fields.

parts:
  annotations:
    # The review that allowed the project to use a group of Kubernetes.
    api-approved.kubernetes.io: https://github.com/kubernetes-sigs/gateway-api/pull/4530
    gateway.networking.k8s.io/bundle-version: v1.6.3
    # retry, sessionPersistence, the ExternalAuth filter and the alpha versions are not in the standard channel.
    gateway.networking.k8s.io/channel: experimental

  root: {type: object, title: 'Built into Dhow, revision 2'}

  typeFields:
    apiVersion: {type: string, description: API group and version.}
    kind: {type: string, description: Kind of the object.}

  age: {name: Age, type: date, jsonPath: .metadata.creationTimestamp}

  # Also the form of the names of listeners and rules.
  dnsName:
    type: string
    minLength: 1
    maxLength: 253
    pattern: '^[a-z0-9]([-a-z0-9]*[a-z0-9])?([.][a-z0-9]([-a-z0-9]*[a-z0-9])?)*$'

  # A DNS name whose first label may be *.
  hostname:
    type: string
    minLength: 1
    maxLength: 253
    pattern: '^([*][.])?[a-z0-9]([-a-z0-9]*[a-z0-9])?([.][a-z0-9]([-a-z0-9]*[a-z0-9])?)*$'

  group:
    type: string
    maxLength: 253
    pattern: '^([a-z0-9]([-a-z0-9]*[a-z0-9])?([.][a-z0-9]([-a-z0-9]*[a-z0-9])?)*)?$'

  kind: {type: string, minLength: 1, maxLength: 63, pattern: '^[a-zA-Z]([-a-zA-Z0-9]*[a-zA-Z0-9])?$'}

  namespace: {type: string, minLength: 1, maxLength: 63, pattern: '^[a-z0-9]([-a-z0-9]*[a-z0-9])?$'}

  port: {type: integer, format: int32, minimum: 1, maximum: 65535}

  options: {type: object, additionalProperties: {type: string, maxLength: 4096}, maxProperties: 16}

  objectName: {type: string, minLength: 1, maxLength: 253, description: Name of the object.}

  objectNamespace: {$ref: namespace, description: Defaults to the namespace of the referring object.}

  groupKindFields:
    group: {$ref: group, description: API group; empty for the core group.}
    kind: {$ref: kind, description: Kind.}

  localReference:
    type: object
    properties:
      $ref: groupKindFields
      name: {$ref: objectName}
    required: [group, kind, name]

  reference:
    type: object
    properties:
      $ref: groupKindFields
      name: {$ref: objectName}
      namespace: {$ref: objectNamespace}
    required: [group, kind, name]

  secretReference:
    type: object
    properties:
      group: {$ref: group, default: '', description: API group; empty for the core group.}
      kind: {$ref: kind, default: Secret, description: Kind.}
      name: {$ref: objectName}
      namespace: {$ref: objectNamespace}
    required: [name]

  gatewayFields:
    group: {$ref: group, default: gateway.networking.k8s.io, description: API group; empty for the core group.}
    kind: {$ref: kind, default: Gateway, description: Kind.}
    name: {$ref: objectName}
    namespace: {$ref: objectNamespace}

  backendFields:
    group: {$ref: group, default: '', description: API group; empty for the core group.}
    kind: {$ref: kind, default: Service, description: Kind.}
    name: {$ref: objectName}
    namespace: {$ref: objectNamespace}
    port: {$ref: port, description: Port of the Service.}

  backendRules:
  - rule: has(self.port) || self.kind != 'Service' || self.group != ''
    message: must be set for a Service
    fieldPath: .port

  backendReference:
    type: object
    properties: {$ref: backendFields}
    required: [name]
    x-kubernetes-validations: {$ref: backendRules}
