# The CustomResourceDefinition of AgentUpdates. Admission checks the values, with the parser that the controller uses.

definitions:
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    name: agentupdates.dhow.dev
  spec:
    group: dhow.dev
    scope: Cluster
    names: {kind: AgentUpdate, listKind: AgentUpdateList, plural: agentupdates, singular: agentupdate}
    versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources: {status: {}}
      schema:
        openAPIV3Schema:
          type: object
          title: Built into Dhow, revision 4
          description: An AgentUpdate names the agent version for a group of nodes, which update in waves of Sites.
          required: [spec]
          properties:
            apiVersion: {type: string, description: API group and version.}
            kind: {type: string, description: Kind of the object.}
            metadata: {type: object}
            spec:
              type: object
              description: The version, the nodes and the pace.
              required: [version]
              properties:
                version: {type: string, description: 'A release in the cluster''s registry, such as 0.4.1.'}
                nodeSelector:
                  type: object
                  description: Selects the nodes; all by default. A node follows the oldest AgentUpdate that selects it.
                  x-kubernetes-map-type: atomic
                  # Admission refuses other fields. Pruning them would leave a selector for all nodes.
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    matchLabels:
                      type: object
                      additionalProperties: {type: string}
                      description: Labels that a node must have.
                    matchExpressions:
                      type: array
                      description: Requirements that a node's labels must meet.
                      items:
                        type: object
                        required: [key, operator]
                        properties:
                          key: {type: string, description: The label.}
                          operator: {type: string, description: 'In, NotIn, Exists or DoesNotExist.'}
                          values: {type: array, items: {type: string}, description: The values for In and NotIn.}
                nodesPerSite: {type: integer, description: The nodes of one Site that update at once; 1 by default.}
                trialSeconds:
                  type: integer
                  minimum: 5
                  maximum: 3600
                  description: The time in which a new agent must prove itself or be taken back; 90 by default.
                waves:
                  type: object
                  description: The size and pace of the waves.
                  properties:
                    firstSites:
                      type: array
                      items: {type: string, minLength: 1}
                      description: The Sites of the first wave. A node without a Site is node/NAME.
                    firstSize: {type: integer, description: The number of first Sites if none is named; 1 by default.}
                    batchSize: {type: integer, description: The number of Sites in each later wave; 10 by default.}
                    pause: {type: string, description: The time for which each wave is watched; 10m by default.}
                    approval: {type: boolean, description: Whether a version needs an approval after the first wave.}
                    timeout: {type: string, description: The time that a node has to update; 30m by default.}
                    maxFailures:
                      type: integer
                      description: The failed nodes that are tolerated after the first wave; 0 by default.
            status:
              type: object
              description: The progress of the rollout.
              properties:
                observedGeneration: {type: integer, description: The generation that this status describes.}
                phase: {type: string, description: The state of the rollout.}
                message: {type: string, description: What the rollout does or waits for.}
                wave: {type: integer, description: The number of waves that have begun; 0 when complete.}
                nodes: {type: integer, description: The number of selected nodes.}
                updated: {type: integer, description: The number of nodes that run the version.}
                offline: {type: integer, description: The number of offline nodes that have yet to update.}
                failed: {type: integer, description: The number of nodes on which the version failed.}
                skipped:
                  type: object
                  additionalProperties: {type: integer}
                  description: The number of nodes that cannot follow, by cause.
                record:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  x-kubernetes-map-type: atomic
                  description: The controller's state, with the Sites of each wave and the failed nodes.
                conditions:
                  type: array
                  items: {type: object, x-kubernetes-preserve-unknown-fields: true}
                  description: The condition Ready is true when the rollout is complete.
      additionalPrinterColumns:
      - {name: Version, type: string, jsonPath: .spec.version}
      - {name: Phase, type: string, jsonPath: .status.phase}
      - {name: Nodes, type: integer, jsonPath: .status.nodes}
      - {name: Updated, type: integer, jsonPath: .status.updated}
      - {name: Offline, type: integer, jsonPath: .status.offline}
      - {name: Failed, type: integer, jsonPath: .status.failed}
      - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
      - {name: Message, type: string, jsonPath: .status.message, priority: 1}
