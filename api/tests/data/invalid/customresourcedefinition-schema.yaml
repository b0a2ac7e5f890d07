apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: crontabs.stable.example.com
spec:
  group: stable.example.com
  scope: Namespaced
  names: {plural: crontabs, kind: CronTab}
  versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          type: object
          properties:
            metadata:
              type: object
              properties:
                finalizers: {type: array, items: {type: string}}
            spec:
              type: object
              properties:
                untyped: {}
                wrong: {type: word}
                badDefault: {type: integer, default: "one"}
                unknownDefault: {type: object, default: {a: 1}}
                badPattern: {type: string, pattern: "("}
                list: {type: array}
                unique: {type: array, uniqueItems: true, items: {type: string}}
                set: {type: array, x-kubernetes-list-type: set, items: {type: object, properties: {a: {type: string}}}}
                map:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [name, name, other]
                  items: {type: object, properties: {name: {type: string}}}
                noKeys: {type: array, x-kubernetes-list-type: map, items: {type: object}}
                both: {type: object, properties: {a: {type: string}}, additionalProperties: {type: string}}
                number: {type: integer, x-kubernetes-int-or-string: true}
                keeps: {type: string, x-kubernetes-preserve-unknown-fields: true}
                embedded: {type: object, x-kubernetes-embedded-resource: true}
                reference: {$ref: "#/definitions/a"}
                logic:
                  type: object
                  properties: {a: {type: string}}
                  anyOf:
                    - properties: {a: {type: string, default: x}, b: {minLength: 1}}
---
spec.versions[0].schema.openAPIV3Schema.properties[metadata]: Forbidden: must not specify anything other than name and generateName, but metadata is implicitly specified
spec.versions[0].schema.openAPIV3Schema.properties[spec].properties[badPattern].pattern: Invalid value: "(": must be a valid regular expression, but isn't: unclosed group
spec.versions[0].schema.openAPIV3Schema.properties[spec].properties[embedded].properties: Required value: must not be empty if x-kubernetes-embedded-resource is true without x-kubernetes-preserve-unknown-fields
spec.versions[0].schema.openAPIV3Schema.properties[spec].properties[list].items: Required value: must be specified
spec.versions[0].schema.openAPIV3Schema.properties[spec].properties[logic].anyOf[0].properties[a].default: Forbidden: must be undefined to be structural
spec.versions[0].schema.openAPIV3Schema.properties[spec].properties[logic].anyOf[0].properties[a].type: Forbidden: must be empty to be structural
spec.versions[0].schema.openAPIV3Schema.properties[spec].properties[reference].type: Required value: must not be empty for specified object fields
spec.versions[0].schema.openAPIV3Schema.properties[spec].properties[untyped].type: Required value: must not be empty for specified object fields
spec.versions[0].schema.openAPIV3Schema.properties[spec].properties[wrong].type: Unsupported value: "word": supported values: "array", "boolean", "integer", "number", "object", "string"
spec.versions[0].schema.openAPIV3Schema.properties[spec].properties[unique].uniqueItems: Forbidden: uniqueItems cannot be set to true since the runtime complexity becomes quadratic
spec.versions[0].schema.openAPIV3Schema.properties[spec].properties[set].items.x-kubernetes-map-type: Invalid value: null: must be atomic as item of a list with x-kubernetes-list-type=set
spec.versions[0].schema.openAPIV3Schema.properties[spec].properties[map].items.properties[name].default: Required value: this property is in x-kubernetes-list-map-keys, so it must have a default or be a required property
spec.versions[0].schema.openAPIV3Schema.properties[spec].properties[map].x-kubernetes-list-map-keys: Invalid value: ["name","name","other"]: must not contain duplicate entries
spec.versions[0].schema.openAPIV3Schema.properties[spec].properties[map].items.properties[name].default: Required value: this property is in x-kubernetes-list-map-keys, so it must have a default or be a required property
spec.versions[0].schema.openAPIV3Schema.properties[spec].properties[map].x-kubernetes-list-map-keys: Invalid value: ["name","name","other"]: entries must all be names of item properties
spec.versions[0].schema.openAPIV3Schema.properties[spec].properties[noKeys].x-kubernetes-list-map-keys: Required value: must not be empty if x-kubernetes-list-type is map
spec.versions[0].schema.openAPIV3Schema.properties[spec].properties[both].additionalProperties: Forbidden: additionalProperties and properties are mutual exclusive
spec.versions[0].schema.openAPIV3Schema.properties[spec].properties[reference].$ref: Forbidden: $ref is not supported
