{{- /*
The Secrets are rendered without credentials, so every rendering is the same. The leading control node fills them, and
may read and patch only these.
*/}}
{{- $namespaces := dict "control" "" "admin" "" }}
{{- if not .Values.tokens.existingSecret }}
{{- $_ := set $namespaces "agent" "" }}
{{- end }}
{{- range $tool, $settings := pick .Values.gitops "flux" "argocd" }}
{{- if $settings.enabled }}
{{- $_ := set $namespaces $tool $settings.namespace }}
{{- end }}
{{- end }}
{{- range list "control" "agent" }}
---
apiVersion: v1
kind: ServiceAccount
{{ include "dhow.metadata" (list $ .) }}
{{- end }}
{{- range $suffix, $namespace := $namespaces }}
---
apiVersion: v1
kind: Secret
{{ include "dhow.metadata" (list $ $suffix $namespace) }}
{{- if eq $suffix "argocd" }}
    argocd.argoproj.io/secret-type: cluster
data:
  name: {{ b64enc $.Release.Name | quote }}
  server: {{ include "dhow.url" $ | b64enc | quote }}
{{- else if eq $suffix "control" }}
  {{- /* It records that the cluster exists, so it stays as long as the claims do. */}}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    dhow.dev/pod-cidrs: {{ join "," $.Values.network.podCIDRs }}
    dhow.dev/service-cidr: {{ $.Values.network.serviceCIDR }}
{{- end }}
type: Opaque
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "dhow.metadata" (list $ (print $suffix "-secret") $namespace) }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ $.Release.Name }}-{{ $suffix }}]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "dhow.metadata" (list $ (print $suffix "-secret") $namespace) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $.Release.Name }}-{{ $suffix }}-secret}
subjects:
  - {kind: ServiceAccount, name: {{ $.Release.Name }}-control, namespace: {{ quote $.Release.Namespace }}}
{{- end }}
