//! Tests admission policies with `kubectl`.

use super::Kubectl;

const POLICIES: &str = r#"
apiVersion: v1
kind: Namespace
metadata: {name: policed}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: few.example.com}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], resources: [configmaps], operations: [CREATE]}]
  validations:
  - {expression: object.data.size() <= 1, messageExpression: "'at most 1, not ' + string(object.data.size())"}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: policed.example.com}
spec:
  policyName: few.example.com
  validationActions: [Deny]
  matchResources: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: policed}}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: team.example.com}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], resources: [configmaps], operations: [CREATE]}]
  reinvocationPolicy: Never
  mutations:
  - patchType: ApplyConfiguration
    applyConfiguration:
      expression: "Object{metadata: Object.metadata{labels: {'team': namespaceObject.metadata.name}}}"
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: team.example.com}
spec: {policyName: team.example.com}
"#;

pub(super) fn validate_and_mutate(client: &Kubectl<'_>) {
    let manifest = client.cluster.manifest("policies.yaml", POLICIES);
    client.ok(&format!("apply -f {manifest}"));
    let why = client.refused("create configmap many -n policed --from-literal=a=1 --from-literal=b=2");
    let said = "ValidatingAdmissionPolicy 'few.example.com' with binding 'policed.example.com' denied request: at most 1, not 2";
    assert!(why.contains(said), "{why}");
    client.ok("create configmap few -n policed --from-literal=a=1");
    assert_eq!(client.ok("get configmap few -n policed -o jsonpath={.metadata.labels.team}"), "policed");
    client.ok(&format!("delete -f {manifest}"));
}
