//! Access reviews (`authorization.k8s.io`), answered by the same rules that authorize every request.

use super::authorize::{OWN_REVIEWS, authorize};
use super::user::{MASTERS, User};
use crate::request::{RequestInfo, ResourceRequest, Target, Verb};
use crate::view::View;
use dhow_api::field::{Fault, Faults, Path};
use dhow_api::kinds::Kinds;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use serde_json::json;
use std::collections::BTreeMap;

/// One of the four reviews.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Review {
    /// May I do this?
    SelfAccess,
    /// What may I do in this namespace?
    SelfRules,
    /// May somebody do this?
    Access,
    /// May somebody do this in that namespace?
    LocalAccess,
}

impl Review {
    /// The review of a resource.
    pub fn of(resource: &str) -> Option<Review> {
        Some(match resource {
            "selfsubjectaccessreviews" => Review::SelfAccess,
            "selfsubjectrulesreviews" => Review::SelfRules,
            "subjectaccessreviews" => Review::Access,
            "localsubjectaccessreviews" => Review::LocalAccess,
            _ => return None,
        })
    }

    /// The kind of its objects.
    pub fn kind(self) -> &'static str {
        match self {
            Review::SelfAccess => "SelfSubjectAccessReview",
            Review::SelfRules => "SelfSubjectRulesReview",
            Review::Access => "SubjectAccessReview",
            Review::LocalAccess => "LocalSubjectAccessReview",
        }
    }

    /// The name of their type in the schema table.
    pub fn schema(self) -> String {
        format!("io.k8s.api.authorization.v1.{}", self.kind())
    }
}

/// Gives the `status` of a review that `user` asks for. `namespace` is that of the path.
pub fn answer(
    review: Review,
    tree: &Tree,
    namespace: &str,
    user: &User,
    (view, kinds): (&dyn View, &Kinds),
) -> Result<Tree, ApiError> {
    if review == Review::SelfRules {
        let namespace = meta::text(tree, "spec.namespace");
        if namespace.is_empty() {
            return Err(ApiError::bad_request("no namespace on request"));
        }
        return Ok(rules(user, namespace, view, kinds));
    }
    let faults = faults(review, tree);
    if !faults.is_empty() {
        return Err(ApiError::invalid(&format!("{}.authorization.k8s.io", review.kind()), "", &faults));
    }
    if review == Review::LocalAccess && meta::namespace(tree) != namespace {
        let why = format!("spec.resourceAttributes.namespace must match namespace: {namespace}");
        return Err(ApiError::bad_request(why));
    }
    let asked = asked(meta::at(tree, "spec").unwrap_or(&Tree::Null));
    let subject = if review == Review::SelfAccess { user.clone() } else { subject(tree) };
    Ok(match authorize(&subject, &asked, view) {
        Ok(()) => json!({"allowed": true}),
        Err(_) => json!({"allowed": false}),
    })
}

fn faults(review: Review, tree: &Tree) -> Faults {
    let mut faults = Faults::new();
    let path = Path::root("spec");
    let attributes =
        ["nonResourceAttributes", "resourceAttributes"].map(|field| meta::at(tree, &format!("spec.{field}")));
    match attributes {
        [Some(other), Some(_)] => {
            let words = "cannot be specified in combination with resourceAttributes";
            faults.push(Fault::invalid(path.field("nonResourceAttributes"), other.clone(), words));
        }
        [None, None] => {
            let words = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
            faults.push(Fault::invalid(path.field("resourceAttributes"), Tree::Null, words));
        }
        _ => {}
    }
    if review == Review::SelfAccess {
        return faults;
    }
    if meta::text(tree, "spec.user").is_empty() && meta::list(tree, "spec.groups").is_empty() {
        faults.push(Fault::invalid(path.field("user"), "", "at least one of user or group must be specified"));
    }
    if review == Review::LocalAccess {
        let [other, resource] = attributes;
        let namespace = resource.map(|resource| meta::text(resource, "namespace"));
        if let Some(namespace) = namespace.filter(|namespace| *namespace != meta::namespace(tree)) {
            let at = path.field("resourceAttributes.namespace");
            faults.push(Fault::invalid(at, namespace, "must match metadata.namespace"));
        }
        if let Some(other) = other {
            let words = "disallowed on this kind of request";
            faults.push(Fault::invalid(path.field("nonResourceAttributes"), other.clone(), words));
        }
    }
    faults
}

/// The user that a review is about.
fn subject(review: &Tree) -> User {
    let texts =
        |tree: &Tree| tree.as_array().into_iter().flatten().filter_map(Tree::as_str).map(str::to_owned).collect();
    let groups: Vec<String> = meta::at(review, "spec.groups").map(texts).unwrap_or_default();
    let extra = meta::map(review, "spec.extra").into_iter().flatten();
    User {
        name: meta::text(review, "spec.user").to_owned(),
        uid: meta::text(review, "spec.uid").to_owned(),
        groups,
        extra: extra.map(|(key, values)| (key.clone(), texts(values))).collect::<BTreeMap<_, Vec<String>>>(),
    }
}

/// The request that the attributes of a review describe.
fn asked(spec: &Tree) -> RequestInfo {
    if let Some(attributes) = meta::at(spec, "nonResourceAttributes") {
        let method = meta::text(attributes, "verb").to_ascii_lowercase();
        let verb = if method == "get" { Verb::Get } else { Verb::Other };
        return RequestInfo { verb, method, target: Target::Path(meta::text(attributes, "path").to_owned()) };
    }
    let text = |field: &str| meta::text(spec, &format!("resourceAttributes.{field}")).to_owned();
    let target = ResourceRequest {
        group: text("group"),
        version: text("version"),
        namespace: text("namespace"),
        resource: text("resource"),
        name: text("name"),
        subresource: text("subresource"),
        ..ResourceRequest::default()
    };
    RequestInfo { verb: Verb::named(&text("verb")), method: text("verb"), target: Target::Resource(target) }
}

/// What a user may do in a namespace, found out by asking for every verb of every resource. What is allowed for single
/// objects only does not show, so the list is not complete.
fn rules(user: &User, namespace: &str, view: &dyn View, kinds: &Kinds) -> Tree {
    if user.is_in(MASTERS) {
        return json!({
            "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}],
            "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
            "incomplete": false,
        });
    }
    let may = |verb: &str, group: &str, resource: &str, subresource: &str, namespace: &str| {
        let target = ResourceRequest {
            group: group.to_owned(),
            namespace: namespace.to_owned(),
            resource: resource.to_owned(),
            subresource: subresource.to_owned(),
            ..ResourceRequest::default()
        };
        let info = RequestInfo { verb: Verb::named(verb), method: String::new(), target: Target::Resource(target) };
        authorize(user, &info, view).is_ok()
    };
    // Resources with the same verbs share a rule.
    let mut found: BTreeMap<(String, Vec<&str>), Vec<String>> = BTreeMap::new();
    let mut note = |verbs: &[&'static str], group: &str, resource: &str, subresource: &str, namespace: &str| {
        let verbs: Vec<&str> =
            verbs.iter().copied().filter(|verb| may(verb, group, resource, subresource, namespace)).collect();
        if !verbs.is_empty() {
            let name = if subresource.is_empty() { resource.to_owned() } else { format!("{resource}/{subresource}") };
            found.entry((group.to_owned(), verbs)).or_default().push(name);
        }
    };
    for kind in kinds.all() {
        // Who may read what is in a namespace may mostly read its own object.
        let is_inside = kind.namespaced() || kind.resource() == "namespaces";
        let namespace = if is_inside { namespace } else { "" };
        note(kind.verbs(), kind.group(), kind.plural(), "", namespace);
        for sub in kind.subresources() {
            note(sub.verbs(), kind.group(), kind.plural(), sub.name(), namespace);
        }
    }
    for (group, resource) in OWN_REVIEWS {
        note(&["create"], group, resource, "", "");
    }
    let rules = found
        .into_iter()
        .map(|((group, verbs), resources)| json!({"verbs": verbs, "apiGroups": [group], "resources": resources}));
    let rules: Vec<Tree> = rules.collect();
    let paths: Vec<&str> = PATHS
        .into_iter()
        .filter(|path| {
            let target = Target::Path(path.trim_end_matches('*').to_owned());
            authorize(user, &RequestInfo { verb: Verb::Get, method: "get".to_owned(), target }, view).is_ok()
        })
        .collect();
    let paths = if paths.is_empty() { json!([]) } else { json!([{"verbs": ["get"], "nonResourceURLs": paths}]) };
    json!({
        "resourceRules": rules,
        "nonResourceRules": paths,
        "incomplete": true,
        "evaluationError": "permissions that apply only to individual objects are not listed",
    })
}

/// The paths that a list of rules speaks of.
const PATHS: [&str; 13] = [
    "/api",
    "/api/*",
    "/apis",
    "/apis/*",
    "/healthz",
    "/livez",
    "/metrics",
    "/openapi",
    "/openapi/*",
    "/readyz",
    "/version",
    "/version/",
    "/.well-known/openid-configuration",
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::user::AUTHENTICATED;
    use dhow_state::{HistoryMax, State};

    fn ask(review: Review, spec: Tree, user: &User) -> Result<Tree, ApiError> {
        let tree = json!({"metadata": {"namespace": "d"}, "spec": spec});
        answer(review, &tree, "d", user, (&State::new(HistoryMax::default()), Kinds::built_in()))
    }

    #[test]
    fn reviews_answer_as_the_rules_do() {
        let master = User::authenticated("admin", [MASTERS.to_owned()]);
        let account = User::authenticated("system:serviceaccount:d:a", ["system:serviceaccounts".to_owned()]);
        let node = json!({"user": "system:node:n1", "groups": ["system:nodes", AUTHENTICATED]});
        let with = |mut spec: Tree, more: Tree| {
            meta::map_of(&mut spec).extend(more.as_object().unwrap().clone());
            spec
        };
        let pods = json!({"resourceAttributes": {"verb": "create", "resource": "pods", "namespace": "d"}});
        let nodes = json!({"resourceAttributes": {"verb": "list", "resource": "nodes", "namespace": "d"}});
        let all = json!({"resourceAttributes": {"verb": "*", "resource": "*", "group": "*"}});
        let path = json!({"nonResourceAttributes": {"verb": "get", "path": "/apis"}});
        for (review, spec, user, allowed) in [
            (Review::SelfAccess, pods.clone(), &master, true),
            (Review::SelfAccess, all.clone(), &master, true),
            (Review::SelfAccess, pods.clone(), &account, false),
            (Review::SelfAccess, all, &account, false),
            (Review::SelfAccess, path, &account, true),
            (Review::Access, with(nodes.clone(), node.clone()), &master, true),
            (Review::Access, with(pods.clone(), node.clone()), &master, false),
            (Review::LocalAccess, with(nodes, node), &master, true),
        ] {
            let status = ask(review, spec.clone(), user).unwrap();
            assert_eq!(status, json!({"allowed": allowed}), "{review:?} {spec} {}", user.name);
        }
    }

    #[test]
    fn bad_reviews_say_what_is_wrong() {
        let user = User::authenticated("a", []);
        let both = json!({"resourceAttributes": {"namespace": "e"}, "nonResourceAttributes": {"path": "/"}});
        for (review, spec, causes) in [
            (Review::SelfAccess, json!({}), 1),
            (Review::SelfAccess, both.clone(), 1),
            (Review::Access, both.clone(), 2),
            (Review::LocalAccess, both, 4),
        ] {
            let error = ask(review, spec, &user).unwrap_err();
            assert_eq!((error.code, error.details.unwrap().causes.len()), (422, causes), "{review:?}");
        }
        assert_eq!(ask(Review::SelfRules, json!({}), &user).unwrap_err().code, 400);
    }

    #[test]
    fn the_rules_of_a_user_are_listed() {
        let user = User::authenticated("system:node:n1", ["system:nodes".to_owned()]);
        let status = ask(Review::SelfRules, json!({"namespace": "d"}), &user).unwrap();
        let rules = meta::list(&status, "resourceRules");
        let rule = rules.iter().find(|rule| meta::list(rule, "resources").iter().any(|name| name == "pods")).unwrap();
        assert_eq!((&rule["verbs"], &status["incomplete"]), (&json!(["delete"]), &json!(true)));
        assert!(!meta::text(&status, "evaluationError").is_empty(), "clients show it as the reason");
        let master = User::authenticated("admin", [MASTERS.to_owned()]);
        let status = ask(Review::SelfRules, json!({"namespace": "d"}), &master).unwrap();
        assert_eq!(status["resourceRules"][0]["verbs"], json!(["*"]));
    }
}
