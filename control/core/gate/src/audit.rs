//! The audit policy: selects the level at which a request is logged.

use crate::access::user::User;
use crate::request::{RequestInfo, Target, Verb};
use dhow_api::field::{Fault, Faults, Path};
use dhow_api::validate;
use serde::Deserialize;

/// How much is written down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub enum Level {
    None,
    Metadata,
    Request,
    RequestResponse,
}

impl Level {
    pub fn as_str(self) -> &'static str {
        match self {
            Level::None => "None",
            Level::Metadata => "Metadata",
            Level::Request => "Request",
            Level::RequestResponse => "RequestResponse",
        }
    }
}

/// When it is written down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum Stage {
    RequestReceived,
    /// The head of the answer has gone out, of a request that goes on for long.
    ResponseStarted,
    ResponseComplete,
    Panic,
}

impl Stage {
    pub fn as_str(self) -> &'static str {
        match self {
            Stage::RequestReceived => "RequestReceived",
            Stage::ResponseStarted => "ResponseStarted",
            Stage::ResponseComplete => "ResponseComplete",
            Stage::Panic => "Panic",
        }
    }
}

/// `audit.k8s.io/v1`, `Policy`.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Policy {
    api_version: String,
    kind: String,
    #[serde(default, rename = "metadata")]
    _metadata: dhow_api::Tree,
    #[serde(default)]
    rules: Vec<Rule>,
    #[serde(default)]
    omit_stages: Vec<Stage>,
    #[serde(default)]
    omit_managed_fields: bool,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Rule {
    level: Level,
    #[serde(default)]
    users: Vec<String>,
    #[serde(default)]
    user_groups: Vec<String>,
    #[serde(default)]
    verbs: Vec<String>,
    #[serde(default)]
    resources: Vec<GroupResources>,
    #[serde(default)]
    namespaces: Vec<String>,
    #[serde(default, rename = "nonResourceURLs")]
    non_resource_urls: Vec<String>,
    #[serde(default)]
    omit_stages: Vec<Stage>,
    omit_managed_fields: Option<bool>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct GroupResources {
    group: String,
    resources: Vec<String>,
    resource_names: Vec<String>,
}

/// What is written down of one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    pub level: Level,
    pub omit_stages: Vec<Stage>,
    pub omit_managed_fields: bool,
}

impl Policy {
    /// Finds what is wrong with a policy.
    pub fn faults(&self) -> Faults {
        let mut faults = Faults::new();
        if (self.api_version.as_str(), self.kind.as_str()) != ("audit.k8s.io/v1", "Policy") {
            let found = format!("{}, Kind={}", self.api_version, self.kind);
            faults.push(Fault::invalid("apiVersion", found, "must be audit.k8s.io/v1, Kind=Policy"));
        }
        let path = Path::root("rules");
        if self.rules.is_empty() {
            faults.push(Fault::required(path, "a policy without rules logs nothing"));
        }
        for (i, rule) in self.rules.iter().enumerate() {
            rule.check(&path.index(i), &mut faults);
        }
        faults
    }

    /// The first rule counts that speaks of the request; what none speaks of is not written down.
    pub fn decide(&self, user: &User, info: &RequestInfo) -> Decision {
        let rule = self.rules.iter().find(|rule| rule.matches(user, info));
        let stages = rule.map_or(&[][..], |rule| &rule.omit_stages);
        Decision {
            level: rule.map_or(Level::None, |rule| rule.level),
            omit_stages: self.omit_stages.iter().chain(stages).copied().collect(),
            omit_managed_fields: rule.and_then(|rule| rule.omit_managed_fields).unwrap_or(self.omit_managed_fields),
        }
    }
}

impl Rule {
    fn check(&self, path: &Path<'_>, faults: &mut Faults) {
        let at = path.field("nonResourceURLs");
        for (i, url) in self.non_resource_urls.iter().enumerate().filter(|(_, url)| *url != "*") {
            if !url.starts_with('/') {
                faults.push(Fault::invalid(at.index(i), url.as_str(), "must begin with a '/' character"));
            }
            if url.find('*').is_some_and(|star| star + 1 < url.len()) {
                let words = "wildcards '*' must be the final character of the rule";
                faults.push(Fault::invalid(at.index(i), url.as_str(), words));
            }
        }
        if !(self.non_resource_urls.is_empty() || self.resources.is_empty() && self.namespaces.is_empty()) {
            let words = "rules cannot apply to both regular resources and non-resource URLs";
            faults.push(Fault::invalid(at, self.non_resource_urls.clone(), words));
        }
        let at = path.field("resources");
        for (i, one) in self.resources.iter().enumerate() {
            let at = at.index(i);
            if !matches!(one.group.as_str(), "" | "*") {
                let words = validate::dns1123_subdomain(&one.group);
                validate::push_all(&at.field("group"), one.group.as_str(), words, faults);
            }
            if !one.resource_names.is_empty() && one.resources.is_empty() {
                let words = "using resourceNames requires at least one resource";
                faults.push(Fault::invalid(at.field("resourceNames"), one.resource_names.clone(), words));
            }
        }
    }

    fn matches(&self, user: &User, info: &RequestInfo) -> bool {
        let verb = verb(info);
        let is_of_user = (self.users.is_empty() || self.users.contains(&user.name))
            && (self.user_groups.is_empty() || self.user_groups.iter().any(|group| user.is_in(group)))
            && (self.verbs.is_empty() || self.verbs.iter().any(|one| one == verb));
        is_of_user
            && match &info.target {
                _ if self.resources.is_empty() && self.namespaces.is_empty() && self.non_resource_urls.is_empty() => {
                    true
                }
                Target::Path(path) => self
                    .non_resource_urls
                    .iter()
                    .any(|url| url == path || url.strip_suffix('*').is_some_and(|begin| path.starts_with(begin))),
                Target::Resource(request) => {
                    let is_there =
                        self.namespaces.is_empty() || self.namespaces.iter().any(|one| one == request.scope());
                    is_there
                        && self.non_resource_urls.is_empty()
                        && (self.resources.is_empty() || self.resources.iter().any(|one| one.matches(request)))
                }
            }
    }
}

impl GroupResources {
    fn matches(&self, request: &crate::ResourceRequest) -> bool {
        let resource = request.resource.as_str();
        let sub = request.subresource.as_str();
        let is_meant = |one: &String| match one.split_once('/') {
            _ if one == "*" => true,
            Some(("*", of)) => of == sub,
            Some((of, named)) => of == resource && (named == "*" || named == sub),
            None => one == resource && sub.is_empty(),
        };
        (self.group == "*" || self.group == request.group)
            && (self.resources.is_empty() || self.resources.iter().any(is_meant))
            && (self.resource_names.is_empty() || self.resource_names.contains(&request.name))
    }
}

/// The verb as the log names it: for paths it is the method.
pub fn verb(info: &RequestInfo) -> &str {
    match info.target {
        Target::Path(_) => &info.method,
        Target::Resource(_) => info.verb.as_str(),
    }
}

/// Whether a request goes on until somebody ends it: its answer has a beginning that is worth to be noted.
pub fn is_long(info: &RequestInfo) -> bool {
    let Target::Resource(request) = &info.target else { return false };
    let streams = matches!(request.subresource.as_str(), "attach" | "exec" | "log" | "portforward" | "proxy");
    info.verb == Verb::Watch || streams
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::Query;
    use serde_json::json;

    fn policy(tree: dhow_api::Tree) -> Policy {
        serde_json::from_value(tree).unwrap()
    }

    #[test]
    fn the_first_rule_that_speaks_of_a_request_counts() {
        let policy = policy(json!({
            "apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": ["RequestReceived"], "omitManagedFields": true,
            "rules": [
                {"level": "None", "users": ["system:kube-proxy"], "verbs": ["watch"]},
                {"level": "None", "userGroups": ["system:nodes"], "nonResourceURLs": ["/api*", "/version"]},
                {"level": "Request", "resources": [{"group": "", "resources": ["configmaps"], "resourceNames": ["a"]}]},
                {"level": "Metadata", "resources": [{"group": "", "resources": ["secrets", "pods/*"]}]},
                {"level": "None", "namespaces": ["quiet"]},
                {"level": "Request", "namespaces": ["watched"]},
                {"level": "Request", "resources": [{"group": "*", "resources": ["*/scale"]}], "omitManagedFields": false},
                {"level": "RequestResponse", "resources": [{"group": "apps"}], "omitStages": ["Panic"]},
            ]
        }));
        assert!(policy.faults().is_empty());
        let jane = User::authenticated("jane", []);
        let node = User::authenticated("n", ["system:nodes".to_owned()]);
        let proxy = User::authenticated("system:kube-proxy", []);
        for (user, method, path, want) in [
            (&proxy, "GET", "/api/v1/services?watch=1", Level::None),
            (&node, "GET", "/apis/apps/v1", Level::None),
            (&jane, "GET", "/version", Level::None),
            (&jane, "GET", "/api/v1/namespaces/x/configmaps/a", Level::Request),
            (&jane, "GET", "/api/v1/namespaces/x/configmaps/b", Level::None),
            (&jane, "GET", "/api/v1/namespaces/x/secrets/a", Level::Metadata),
            (&jane, "GET", "/api/v1/namespaces/x/pods/a/log", Level::Metadata),
            (&jane, "GET", "/apis/apps/v1/namespaces/quiet/deployments", Level::None),
            (&jane, "DELETE", "/api/v1/namespaces/watched", Level::Request),
            (&jane, "PUT", "/api/v1/namespaces/watched/finalize", Level::Request),
            (&jane, "DELETE", "/api/v1/namespaces/x", Level::None),
            (&jane, "PUT", "/apis/apps/v1/namespaces/x/deployments/a/scale", Level::Request),
            (&jane, "PUT", "/apis/apps/v1/namespaces/x/deployments/a", Level::RequestResponse),
        ] {
            let (plain, query) = path.split_once('?').unwrap_or((path, ""));
            let info = RequestInfo::parse(method, plain, &Query::parse(query));
            assert_eq!(policy.decide(user, &info).level, want, "{} {method} {path}", user.name);
        }
        let info = RequestInfo::parse("GET", "/apis/apps/v1/deployments", &Query::default());
        let decision = policy.decide(&jane, &info);
        assert_eq!(
            (decision.omit_stages, decision.omit_managed_fields),
            (vec![Stage::RequestReceived, Stage::Panic], true)
        );
    }

    #[test]
    fn a_policy_that_means_nothing_is_refused() {
        let bad = policy(json!({
            "apiVersion": "audit.k8s.io/v1beta1", "kind": "Policy",
            "rules": [{"level": "None", "nonResourceURLs": ["x", "/a*b"], "resources": [{"group": "A/v1", "resourceNames": ["a"]}]}]
        }));
        let faults: Vec<String> = bad.faults().iter().map(ToString::to_string).collect();
        for part in
            ["apiVersion", "[0]: Invalid value: \"x\"", "final character", "cannot apply to both", "group", "requires"]
        {
            assert!(faults.iter().any(|fault| fault.contains(part)), "{part}: {faults:#?}");
        }
        let none = policy(json!({"apiVersion": "audit.k8s.io/v1", "kind": "Policy"}));
        assert_eq!(none.faults().len(), 1);
        assert!(
            serde_json::from_value::<Policy>(json!({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rule": []}))
                .is_err()
        );
    }

    #[test]
    fn the_documented_policy_logs_no_credentials() {
        use dhow_api::decode::{Media, Validation, decode};
        let mut blocks = include_str!("../../../../docs/reference/security.md").split("```");
        let yaml = blocks.find(|block| block.contains("kind: Policy")).unwrap().trim_start_matches("yaml");
        let policy = policy(decode(yaml.as_bytes(), Media::Yaml, None, Validation::Strict).unwrap().tree);
        assert!(policy.faults().is_empty());
        for (path, expected) in [
            ("/api/v1/namespaces/x/serviceaccounts/a/token", Level::Metadata),
            ("/apis/authentication.k8s.io/v1/tokenreviews", Level::Metadata),
            ("/api/v1/namespaces/x/secrets", Level::Metadata),
            ("/api/v1/namespaces/x/pods", Level::RequestResponse),
        ] {
            let info = RequestInfo::parse("POST", path, &Query::default());
            assert_eq!(policy.decide(&User::authenticated("jane", []), &info).level, expected, "{path}");
        }
    }
}
