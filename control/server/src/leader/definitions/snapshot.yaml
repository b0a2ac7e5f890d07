# The CustomResourceDefinitions of volume snapshots.

definitions:
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    name: volumesnapshots.snapshot.storage.k8s.io
    annotations: {$ref: annotations}
  spec:
    group: snapshot.storage.k8s.io
    names:
      kind: VolumeSnapshot
      listKind: VolumeSnapshotList
      plural: volumesnapshots
      singular: volumesnapshot
      shortNames: [vs]
    scope: Namespaced
    versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          $ref: root
          description: A VolumeSnapshot requests a snapshot of a claim, or binds to an existing snapshot.
          properties:
            $ref: typeFields
            spec:
              type: object
              properties:
                source:
                  type: object
                  properties:
                    persistentVolumeClaimName:
                      type: string
                      description: The claim to take a snapshot of, in the same namespace.
                    volumeSnapshotContentName:
                      type: string
                      description: The VolumeSnapshotContent of an existing snapshot.
                  x-kubernetes-validations:
                  - rule: >-
                      has(oldSelf.persistentVolumeClaimName) ? has(self.persistentVolumeClaimName) &&
                      self.persistentVolumeClaimName == oldSelf.persistentVolumeClaimName : true
                    message: persistentVolumeClaimName is immutable
                  - rule: >-
                      has(oldSelf.volumeSnapshotContentName) ? has(self.volumeSnapshotContentName) &&
                      self.volumeSnapshotContentName == oldSelf.volumeSnapshotContentName : true
                    message: volumeSnapshotContentName is immutable
                  - rule: has(self.persistentVolumeClaimName) != has(self.volumeSnapshotContentName)
                    message: exactly one of persistentVolumeClaimName and volumeSnapshotContentName must be set
                  description: The origin of the data.
                volumeSnapshotClassName:
                  type: string
                  x-kubernetes-validations:
                  - rule: size(self) > 0
                    message: must not be empty; omit it for the default class
                  description: The VolumeSnapshotClass. Without one, the default class of the volume's driver applies.
              required: [source]
              description: The desired state.
            status:
              type: object
              properties:
                creationTime: {type: string, format: date-time, description: The time of the snapshot.}
                readyToUse: {$ref: readyToUse}
                restoreSize:
                  anyOf: [{type: integer}, {type: string}]
                  x-kubernetes-int-or-string: true
                  pattern: '^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9]+)?$'
                  description: The minimum size of a claim that is restored from the snapshot.
                error: {$ref: error}
                boundVolumeSnapshotContentName: {type: string, description: The VolumeSnapshotContent with the data.}
                volumeGroupSnapshotName: {type: string, description: The group snapshot that this snapshot belongs to.}
              description: The state that controllers report.
            metadata: {type: object}
          required: [spec]
      additionalPrinterColumns:
      - {name: ReadyToUse, type: boolean, jsonPath: .status.readyToUse}
      - {name: SourcePVC, type: string, jsonPath: .spec.source.persistentVolumeClaimName}
      - {name: SourceSnapshotContent, type: string, jsonPath: .spec.source.volumeSnapshotContentName}
      - {name: RestoreSize, type: string, jsonPath: .status.restoreSize}
      - {name: SnapshotClass, type: string, jsonPath: .spec.volumeSnapshotClassName}
      - {name: SnapshotContent, type: string, jsonPath: .status.boundVolumeSnapshotContentName}
      - {name: CreationTime, type: date, jsonPath: .status.creationTime}
      - {$ref: age}
      subresources: {status: {}}

- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    name: volumesnapshotcontents.snapshot.storage.k8s.io
    annotations: {$ref: annotations}
  spec:
    group: snapshot.storage.k8s.io
    names:
      kind: VolumeSnapshotContent
      listKind: VolumeSnapshotContentList
      plural: volumesnapshotcontents
      singular: volumesnapshotcontent
      shortNames: [vsc, vscs]
    scope: Cluster
    versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          $ref: root
          description: A VolumeSnapshotContent represents the stored data of one snapshot.
          properties:
            $ref: typeFields
            spec:
              type: object
              properties:
                driver: {$ref: driver}
                deletionPolicy: {$ref: deletionPolicy}
                volumeSnapshotRef:
                  type: object
                  properties:
                    apiVersion: {type: string, description: The apiVersion of the VolumeSnapshot.}
                    kind: {type: string, description: The kind of the VolumeSnapshot.}
                    namespace: {type: string, description: The namespace of the VolumeSnapshot.}
                    name: {type: string, description: The name of the VolumeSnapshot.}
                    uid: {type: string, description: The uid of the VolumeSnapshot.}
                    resourceVersion: {type: string, description: The resourceVersion of the VolumeSnapshot.}
                    fieldPath: {type: string, description: The fieldPath of the VolumeSnapshot.}
                  x-kubernetes-map-type: atomic
                  x-kubernetes-validations:
                  - rule: has(self.name) && has(self.__namespace__)
                    message: name and namespace are required
                  description: The only VolumeSnapshot that may bind to this content.
                source:
                  type: object
                  properties:
                    volumeHandle: {type: string, description: The driver's name for the volume to take a snapshot of.}
                    snapshotHandle: {type: string, description: The driver's name for an existing snapshot.}
                  x-kubernetes-validations:
                  - rule: >-
                      has(oldSelf.volumeHandle) ? has(self.volumeHandle) && self.volumeHandle == oldSelf.volumeHandle :
                      true
                    message: volumeHandle is immutable
                  - rule: >-
                      has(oldSelf.snapshotHandle) ? has(self.snapshotHandle) && self.snapshotHandle ==
                      oldSelf.snapshotHandle : true
                    message: snapshotHandle is immutable
                  - rule: has(self.volumeHandle) != has(self.snapshotHandle)
                    message: exactly one of volumeHandle and snapshotHandle must be set
                  description: The origin of the data.
                volumeSnapshotClassName:
                  type: string
                  description: The VolumeSnapshotClass that the snapshot was taken with.
                sourceVolumeMode: {type: string, description: 'The volume mode of the source: Filesystem or Block.'}
              required: [driver, deletionPolicy, volumeSnapshotRef, source]
              x-kubernetes-validations:
              - rule: >-
                  has(oldSelf.sourceVolumeMode) ? has(self.sourceVolumeMode) && self.sourceVolumeMode ==
                  oldSelf.sourceVolumeMode : true
                message: sourceVolumeMode is immutable
              description: The desired state.
            status:
              type: object
              properties:
                creationTime: {type: integer, format: int64, description: The time of the snapshot.}
                readyToUse: {$ref: readyToUse}
                restoreSize:
                  type: integer
                  format: int64
                  minimum: 0
                  description: The minimum size of a claim that is restored from the snapshot.
                error: {$ref: error}
                snapshotHandle: {type: string, description: The driver's name for the snapshot.}
                volumeGroupSnapshotHandle: {type: string, description: The driver's name for the snapshot's group.}
              description: The state that the driver reports.
            metadata: {type: object}
          required: [spec]
      additionalPrinterColumns:
      - {name: ReadyToUse, type: boolean, jsonPath: .status.readyToUse}
      - {name: RestoreSize, type: integer, jsonPath: .status.restoreSize}
      - {name: DeletionPolicy, type: string, jsonPath: .spec.deletionPolicy}
      - {name: Driver, type: string, jsonPath: .spec.driver}
      - {name: VolumeSnapshotClass, type: string, jsonPath: .spec.volumeSnapshotClassName}
      - {name: VolumeSnapshot, type: string, jsonPath: .spec.volumeSnapshotRef.name}
      - {name: VolumeSnapshotNamespace, type: string, jsonPath: .spec.volumeSnapshotRef.namespace}
      - {$ref: age}
      subresources: {status: {}}

- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    name: volumesnapshotclasses.snapshot.storage.k8s.io
    annotations: {$ref: annotations}
  spec:
    group: snapshot.storage.k8s.io
    names:
      kind: VolumeSnapshotClass
      listKind: VolumeSnapshotClassList
      plural: volumesnapshotclasses
      singular: volumesnapshotclass
      shortNames: [vsclass, vsclasses]
    scope: Cluster
    versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          $ref: root
          description: A VolumeSnapshotClass holds the settings with which a driver takes snapshots.
          properties:
            $ref: typeFields
            driver: {$ref: driver}
            deletionPolicy: {$ref: deletionPolicy}
            parameters: {type: object, additionalProperties: {type: string}, description: Settings of the driver.}
            metadata: {type: object}
          required: [driver, deletionPolicy]
      additionalPrinterColumns:
      - {name: Driver, type: string, jsonPath: .driver}
      - {name: DeletionPolicy, type: string, jsonPath: .deletionPolicy}
      - {$ref: age}

parts:
  annotations:
    # The review that allowed the project to use a group of Kubernetes.
    api-approved.kubernetes.io: https://github.com/kubernetes-csi/external-snapshotter/pull/814

  root: {type: object, title: 'Built into Dhow, revision 1'}

  typeFields:
    apiVersion: {type: string, description: API group and version.}
    kind: {type: string, description: Kind of the object.}

  age: {name: Age, type: date, jsonPath: .metadata.creationTimestamp}

  driver: {type: string, description: The volume driver that stores the snapshot.}

  deletionPolicy:
    type: string
    enum: [Delete, Retain]
    description: Specifies whether the data is deleted with its VolumeSnapshot.

  readyToUse: {type: boolean, description: True if a claim can be restored from the snapshot.}

  error:
    type: object
    properties:
      time: {type: string, format: date-time, description: The time of the error.}
      message: {type: string, description: The cause.}
    description: The latest error. It is removed when a retry succeeds.
