# Filters. Dhow applies the same filters, timeouts and retries to HTTPRoutes and GRPCRoutes.

parts:
  # The name of a header or a query parameter (RFC 9110).
  token: {type: string, minLength: 1, maxLength: 256, pattern: "^[-A-Za-z0-9!#$%&'*+.^_`|~]+$"}

  # No control characters except tabs.
  headerValue: {type: string, minLength: 1, maxLength: 4096, pattern: '^[^\x00-\x08\x0a-\x1f\x7f]+$'}

  headers:
    type: array
    items:
      type: object
      properties:
        name: {$ref: token, description: 'Name, in any case.'}
        value: {$ref: headerValue, description: Value.}
      required: [name, value]
    x-kubernetes-list-type: map
    x-kubernetes-list-map-keys: [name]
    maxItems: 16

  headerModifier:
    type: object
    properties:
      set: {$ref: headers, description: Headers that replace those of the same name.}
      add: {$ref: headers, description: Headers to append.}
      remove:
        type: array
        items: {type: string}
        x-kubernetes-list-type: set
        maxItems: 16
        description: Names of headers to remove.

  mirror:
    type: object
    properties:
      backendRef: {$ref: backendReference, description: The receiver of the copies.}
      percent:
        type: integer
        format: int32
        minimum: 0
        maximum: 100
        description: Share of requests to copy; all by default.
      fraction:
        type: object
        properties:
          numerator: {type: integer, format: int32, minimum: 0, description: Numerator.}
          denominator: {type: integer, format: int32, minimum: 1, default: 100, description: Denominator.}
        required: [numerator]
        x-kubernetes-validations:
        - rule: self.denominator >= self.numerator
          message: must not exceed the denominator
          fieldPath: .numerator
        description: The same share as a fraction.
    required: [backendRef]
    x-kubernetes-validations:
    - rule: '!has(self.fraction) || !has(self.percent)'
      message: must not be set together with percent
      fieldPath: .fraction

  urlFields:
    hostname: {$ref: dnsName, description: New host.}
    path:
      type: object
      properties:
        type: {type: string, enum: [ReplaceFullPath, ReplacePrefixMatch], description: The part to replace.}
        replaceFullPath: {type: string, maxLength: 1024, description: Replaces the whole path.}
        replacePrefixMatch: {type: string, maxLength: 1024, description: Replaces the matched prefix.}
      required: [type]
      x-kubernetes-validations:
      - rule: has(self.replaceFullPath) == (self.type == 'ReplaceFullPath')
        message: must be set if type is ReplaceFullPath, and only then
        fieldPath: .replaceFullPath
      - rule: has(self.replacePrefixMatch) == (self.type == 'ReplacePrefixMatch')
        message: must be set if type is ReplacePrefixMatch, and only then
        fieldPath: .replacePrefixMatch
      description: New path.

  redirect:
    type: object
    properties:
      $ref: urlFields
      scheme: {type: string, enum: [http, https], description: New scheme.}
      port: {$ref: port, description: 'New port; by default that of the new scheme, or else of the listener.'}
      statusCode: {type: integer, enum: [301, 302, 303, 307, 308], default: 302, description: Status of the response.}

  wildcardRules:
  - rule: size(self) < 2 || !('*' in self)
    message: '* must be the only item'

  cors:
    type: object
    properties:
      allowOrigins:
        type: array
        items:
          type: string
          minLength: 1
          maxLength: 253
          pattern: '^([*]|https?://([*]|([*][.])?[-a-zA-Z0-9]+([.][-a-zA-Z0-9]+)*)(:[0-9]{1,5})?)$'
        x-kubernetes-list-type: set
        maxItems: 64
        x-kubernetes-validations: {$ref: wildcardRules}
        description: Allowed origins, such as https://*.example.com, or *.
      allowMethods:
        type: array
        items: {type: string, enum: [GET, HEAD, POST, PUT, DELETE, CONNECT, OPTIONS, TRACE, PATCH, '*']}
        x-kubernetes-list-type: set
        maxItems: 9
        x-kubernetes-validations: {$ref: wildcardRules}
        description: Allowed methods, or *.
      allowHeaders:
        type: array
        items: {$ref: token}
        x-kubernetes-list-type: set
        maxItems: 64
        x-kubernetes-validations: {$ref: wildcardRules}
        description: Allowed request headers, or *.
      allowCredentials: {type: boolean, description: Whether requests may have cookies and other credentials.}
      exposeHeaders:
        type: array
        items: {$ref: token}
        x-kubernetes-list-type: set
        maxItems: 64
        description: Response headers that scripts may read.
      maxAge:
        type: integer
        format: int32
        minimum: 1
        default: 5
        description: Seconds for which a preflight may be cached.

  headerNames: {type: array, items: {type: string}, x-kubernetes-list-type: set, maxItems: 64}

  externalAuth:
    type: object
    properties:
      backendRef: {$ref: backendReference, description: The authorization server.}
      protocol: {type: string, enum: [HTTP, GRPC], description: Protocol of the server.}
      http:
        type: object
        properties:
          allowedHeaders: {$ref: headerNames, description: Request headers to send to the server.}
          allowedResponseHeaders:
            $ref: headerNames
            description: Headers of the server's response to add to the request.
          path:
            type: string
            maxLength: 1024
            pattern: "^([-A-Za-z0-9/._~!$&'()*+,;=:@]|%[0-9a-fA-F]{2})+$"
            description: Prefix for the request's path.
        description: Settings for HTTP.
      grpc:
        type: object
        properties:
          allowedHeaders: {$ref: headerNames, description: Request headers to send to the server.}
        description: Settings for gRPC.
      forwardBody:
        type: object
        properties:
          maxSize: {type: integer, description: Maximum size in bytes.}
        description: Sends the request's body to the server.
    required: [backendRef, protocol]
    x-kubernetes-validations:
    - rule: has(self.http) == (self.protocol == 'HTTP')
      message: must be set if protocol is HTTP, and only then
      fieldPath: .http
    - rule: has(self.grpc) == (self.protocol == 'GRPC')
      message: must be set if protocol is GRPC, and only then
      fieldPath: .grpc

  filters:
    type: array
    items:
      type: object
      properties:
        type:
          type: string
          enum:
          - RequestHeaderModifier
          - ResponseHeaderModifier
          - RequestMirror
          - RequestRedirect
          - URLRewrite
          - ExtensionRef
          - CORS
          - ExternalAuth
          description: Type of the filter, which selects one of the other fields.
        requestHeaderModifier: {$ref: headerModifier, description: Changes the request's headers.}
        responseHeaderModifier: {$ref: headerModifier, description: Changes the response's headers.}
        requestMirror: {$ref: mirror, description: Copies requests to a backend and ignores its responses.}
        requestRedirect: {$ref: redirect, description: Answers with a redirect.}
        urlRewrite:
          type: object
          properties: {$ref: urlFields}
          description: Changes the host or the path that the backend sees.
        extensionRef: {$ref: localReference, description: A filter that another object defines.}
        cors: {$ref: cors, description: Allows requests from pages of other origins.}
        externalAuth: {$ref: externalAuth, description: Asks a server whether to allow each request.}
      required: [type]
      x-kubernetes-validations:
      - rule: has(self.requestHeaderModifier) == (self.type == 'RequestHeaderModifier')
        message: must be set if type is RequestHeaderModifier, and only then
        fieldPath: .requestHeaderModifier
      - rule: has(self.responseHeaderModifier) == (self.type == 'ResponseHeaderModifier')
        message: must be set if type is ResponseHeaderModifier, and only then
        fieldPath: .responseHeaderModifier
      - rule: has(self.requestMirror) == (self.type == 'RequestMirror')
        message: must be set if type is RequestMirror, and only then
        fieldPath: .requestMirror
      - rule: has(self.requestRedirect) == (self.type == 'RequestRedirect')
        message: must be set if type is RequestRedirect, and only then
        fieldPath: .requestRedirect
      - rule: has(self.urlRewrite) == (self.type == 'URLRewrite')
        message: must be set if type is URLRewrite, and only then
        fieldPath: .urlRewrite
      - rule: has(self.extensionRef) == (self.type == 'ExtensionRef')
        message: must be set if type is ExtensionRef, and only then
        fieldPath: .extensionRef
      - rule: has(self.cors) == (self.type == 'CORS')
        message: must be set if type is CORS, and only then
        fieldPath: .cors
      - rule: has(self.externalAuth) == (self.type == 'ExternalAuth')
        message: must be set if type is ExternalAuth, and only then
        fieldPath: .externalAuth
    maxItems: 16
    x-kubernetes-validations:
    - rule: "['RequestHeaderModifier', 'ResponseHeaderModifier', 'CORS'].all(t, size(self.filter(f, f.type == t)) < 2)"
      message: RequestHeaderModifier, ResponseHeaderModifier and CORS may each appear only once
    - rule: size(self.filter(f, f.type == 'RequestRedirect' || f.type == 'URLRewrite')) < 2
      message: only one filter may be a RequestRedirect or a URLRewrite
