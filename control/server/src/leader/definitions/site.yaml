# The CustomResourceDefinition of Sites.

definitions:
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    name: sites.dhow.dev
  spec:
    group: dhow.dev
    scope: Cluster
    names: {kind: Site, listKind: SiteList, plural: sites, singular: site}
    versions:
    - name: v1alpha1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          type: object
          title: Built into Dhow, revision 4
          description: A Site holds the settings of the nodes whose label dhow.dev/site has its name.
          properties:
            apiVersion: {type: string, description: API group and version.}
            kind: {type: string, description: Kind of the object.}
            spec:
              type: object
              properties:
                # The patterns accept only durations that cannot overflow.
                replacePodsAfter:
                  type: string
                  minLength: 1
                  maxLength: 32
                  x-kubernetes-validations:
                  - rule: self == 'Never' || self.matches('^([0-9]{1,5}[hms]){1,3}$')
                    message: must be Never, or a duration in hours, minutes and seconds, such as 90s or 1h30m
                  default: '30m'
                  description: The time for which a node may be not ready before its Pods are replaced, or Never.
                maxOffline:
                  type: string
                  minLength: 1
                  maxLength: 32
                  x-kubernetes-validations:
                  - rule: self.matches('^([0-9]{1,5}[hms]){1,3}$')
                    message: must be a duration in hours, minutes and seconds, such as 14h or 1h30m
                  description: The time for which all its nodes may be offline before that is an error.
                heartbeatInterval:
                  type: string
                  minLength: 1
                  maxLength: 32
                  x-kubernetes-validations:
                  - rule: >-
                      self.matches('^([0-9]{1,5}[hms]){1,3}$') && duration(self) >= duration('1s') && duration(self) <=
                      duration('600s')
                    message: must be a duration from 1s to 600s, such as 90s or 5m
                  default: '25s'
                  description: The time between a node's signs of life.
                statusInterval:
                  type: string
                  minLength: 1
                  maxLength: 32
                  x-kubernetes-validations:
                  - rule: >-
                      self.matches('^([0-9]{1,5}[hms]){1,3}$') && duration(self) >= duration('10s') && duration(self) <=
                      duration('86400s')
                    message: must be a duration from 10s to 86400s, such as 90s or 5m
                  default: '1h'
                  description: The time between reports of a Node's status while nothing changes.
                # Each Service is compared with all of these, hence the limit.
                sharedServices:
                  type: array
                  items:
                    type: string
                    minLength: 1
                    maxLength: 127
                    x-kubernetes-validations:
                    - rule: self.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?/([*]|[a-z0-9]([-a-z0-9]*[a-z0-9])?)$')
                      message: must be NAMESPACE/NAME or NAMESPACE/*
                  x-kubernetes-list-type: set
                  maxItems: 256
                  description: >-
                    Services outside the site that its nodes also learn about, as NAMESPACE/NAME or NAMESPACE/*.
                holdUpdates:
                  type: boolean
                  description: If true, rollouts in waves leave the site's nodes on the versions that they run.
                # Admission checks the values, with the parser that the controllers use.
                updateWindow:
                  type: object
                  required: [start, end, timeZone]
                  properties:
                    start: {type: string, description: 'The local time at which it opens, such as 22:00.'}
                    end: {type: string, description: 'The local time at which it closes, possibly on the next day.'}
                    timeZone: {type: string, description: 'An IANA time zone, such as Europe/Berlin.'}
                    days:
                      type: array
                      items: {type: string}
                      minItems: 1
                      maxItems: 7
                      description: The days on which it opens, from Mon to Sun; all by default.
                  description: The time in which rollouts in waves may update the site's nodes; any time by default.
              default: {}
              description: The settings.
            metadata: {type: object}
          x-kubernetes-validations:
          - rule: size(self.metadata.name) <= 63
            message: the name must have at most 63 characters, as a label value
      additionalPrinterColumns:
      - {name: Replace Pods After, type: string, jsonPath: .spec.replacePodsAfter}
      - {name: Heartbeat, type: string, jsonPath: .spec.heartbeatInterval}
      - {name: Status Interval, type: string, jsonPath: .spec.statusInterval}
      - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
