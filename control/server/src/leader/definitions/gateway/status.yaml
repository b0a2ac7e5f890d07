# Statuses. They repeat names and references from the spec without its patterns and limits, so that a controller can
# report on an object that an earlier release accepted.

parts:
  conditions:
    type: array
    items:
      type: object
      properties:
        type: {type: string, minLength: 1, maxLength: 316, description: Name of the condition.}
        status: {type: string, enum: ['True', 'False', Unknown], description: Whether the condition holds.}
        reason: {type: string, minLength: 1, maxLength: 1024, description: 'Cause, as one word in CamelCase.'}
        message: {type: string, description: 'Cause, as a sentence.'}
        lastTransitionTime: {type: string, format: date-time, description: Time of the last change of status.}
        observedGeneration:
          type: integer
          format: int64
          minimum: 0
          description: The generation that the condition describes.
      required: [type, status, reason, message, lastTransitionTime]
    x-kubernetes-list-type: map
    x-kubernetes-list-map-keys: [type]
    maxItems: 8

  pendingAccepted:
    type: Accepted
    status: Unknown
    reason: Pending
    message: Waiting for controller
    lastTransitionTime: '1970-01-01T00:00:00Z'

  pendingProgrammed:
    type: Programmed
    status: Unknown
    reason: Pending
    message: Waiting for controller
    lastTransitionTime: '1970-01-01T00:00:00Z'

  listenerStatusFields:
    conditions:
      $ref: conditions
      default: [{$ref: pendingAccepted}, {$ref: pendingProgrammed}]
      description: State of the object.
    listeners:
      type: array
      items:
        type: object
        properties:
          name: {type: string, description: Name of the listener.}
          attachedRoutes: {type: integer, format: int32, description: Number of accepted routes.}
          supportedKinds:
            type: array
            items:
              type: object
              properties:
                group: {type: string, default: gateway.networking.k8s.io, description: API group.}
                kind: {type: string, description: Kind.}
              required: [kind]
            description: Kinds of routes that can attach.
          conditions: {$ref: conditions, description: State of the listener.}
        required: [name, attachedRoutes, conditions]
      x-kubernetes-list-type: map
      x-kubernetes-list-map-keys: [name]
      description: State of each listener.

  statusParent:
    type: object
    properties:
      group: {type: string, default: gateway.networking.k8s.io, description: API group.}
      kind: {type: string, default: Gateway, description: Kind.}
      namespace: {type: string, description: Namespace of the parent.}
      name: {type: string, description: Name of the parent.}
      sectionName: {type: string, description: Name of a listener or a port.}
      port: {type: integer, format: int32, description: Port number.}
    required: [name]
    description: The parent that this entry describes.

  routeStatus:
    type: object
    properties:
      parents:
        type: array
        items:
          type: object
          properties:
            parentRef: {$ref: statusParent}
            controllerName:
              type: string
              minLength: 1
              maxLength: 253
              description: The controller that wrote this entry.
            conditions: {$ref: conditions, minItems: 1, description: State for this parent.}
          required: [parentRef, controllerName, conditions]
        description: State of the route for each parent.
    required: [parents]
    description: The state that controllers report.
