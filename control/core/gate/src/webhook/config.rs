//! Reads webhooks from their configuration objects.

use crate::dynamic_admission::rules::Rule;
use crate::view::View;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, meta};
use dhow_cel::admission::Conditions;

/// The resources of the two kinds of configurations: of webhooks that may change objects, and of those that may not.
pub const CONFIGURATIONS: [&str; 2] = [
    "mutatingwebhookconfigurations.admissionregistration.k8s.io",
    "validatingwebhookconfigurations.admissionregistration.k8s.io",
];

/// All webhooks, in the order of their configurations' names.
#[derive(Debug, Default)]
pub struct Webhooks {
    pub(super) mutating: Vec<Webhook>,
    pub(super) validating: Vec<Webhook>,
}

/// One webhook.
#[derive(Debug)]
pub struct Webhook {
    /// `policy.example.com`
    pub name: String,
    /// The name of its configuration.
    pub configuration: String,
    /// How it is reached.
    pub client: ClientConfig,
    /// How long it may take.
    pub timeout_s: u64,
    /// Whether a request goes on if the webhook fails.
    pub ignores_failure: bool,
    pub(super) rules: Vec<Rule>,
    pub(super) matches_equivalent: bool,
    pub(super) namespaces: LabelSelector,
    pub(super) objects: LabelSelector,
    pub(super) conditions: Conditions,
    /// Whether it is asked again about what others have changed since.
    pub(super) is_reinvoked: bool,
    /// The version of AdmissionReview that it is sent.
    pub(super) review: &'static str,
}

/// How a webhook is reached, and whom it is believed to be.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientConfig {
    /// Where it is.
    pub endpoint: Endpoint,
    /// The authorities that may have signed its certificate, PEM; empty for those of the system.
    pub ca_pem: Vec<u8>,
}

/// Where a webhook is.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Endpoint {
    /// Anywhere: `https://…`.
    Url(String),
    /// Behind a Service of the cluster.
    Service {
        /// The Service's namespace.
        namespace: String,
        /// The Service's name.
        name: String,
        /// The port of the Service.
        port: u16,
        /// Begins with a slash.
        path: String,
    },
}

impl Webhooks {
    /// Reads all configurations.
    pub fn read(view: &dyn View) -> Webhooks {
        let [mutating, validating] = CONFIGURATIONS.map(|resource| {
            let configurations = view.list(resource).into_iter().map(|object| object.tree());
            configurations.flat_map(|tree| read_configuration(&tree)).collect()
        });
        Webhooks { mutating, validating }
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.mutating.is_empty() && self.validating.is_empty()
    }
}

fn read_configuration(tree: &Tree) -> Vec<Webhook> {
    let name = meta::name(tree);
    meta::list(tree, "webhooks").iter().map(|webhook| Webhook::read(name, webhook)).collect()
}

impl Webhook {
    fn read(configuration: &str, tree: &Tree) -> Webhook {
        let text = |field| meta::text(tree, field);
        // A selector with a fault was refused when it was written; one that is not there selects everything.
        let selector = |field| match meta::at(tree, field) {
            Some(selector) => LabelSelector::from_tree(selector).unwrap_or_default(),
            None => LabelSelector::everything(),
        };
        let versions = meta::list(tree, "admissionReviewVersions");
        let known = versions.iter().find_map(|version| ["v1", "v1beta1"].into_iter().find(|known| version == known));
        Webhook {
            name: text("name").to_owned(),
            configuration: configuration.to_owned(),
            client: ClientConfig::read(tree.get("clientConfig").unwrap_or(&Tree::Null)),
            timeout_s: meta::int(tree, "timeoutSeconds").and_then(|s| u64::try_from(s).ok()).unwrap_or(10),
            ignores_failure: text("failurePolicy") == "Ignore",
            rules: meta::list(tree, "rules").iter().map(Rule::read).collect(),
            matches_equivalent: text("matchPolicy") != "Exact",
            namespaces: selector("namespaceSelector"),
            objects: selector("objectSelector"),
            conditions: Conditions::compile(meta::list(tree, "matchConditions")),
            is_reinvoked: text("reinvocationPolicy") == "IfNeeded",
            review: known.unwrap_or("v1"),
        }
    }
}

impl ClientConfig {
    /// Reads the `clientConfig` of a webhook.
    pub fn read(tree: &Tree) -> ClientConfig {
        let endpoint = match meta::at(tree, "service") {
            None => Endpoint::Url(meta::text(tree, "url").to_owned()),
            Some(service) => Endpoint::Service {
                namespace: meta::text(service, "namespace").to_owned(),
                name: meta::text(service, "name").to_owned(),
                port: meta::int(service, "port").and_then(|port| u16::try_from(port).ok()).unwrap_or(443),
                path: match meta::text(service, "path") {
                    "" => "/".to_owned(),
                    path => path.to_owned(),
                },
            },
        };
        ClientConfig { endpoint, ca_pem: STANDARD.decode(meta::text(tree, "caBundle")).unwrap_or_default() }
    }
}

impl Endpoint {
    /// The address as errors show it.
    pub fn url(&self) -> String {
        match self {
            Endpoint::Url(url) => url.clone(),
            Endpoint::Service { namespace, name, port, path } => format!("https://{name}.{namespace}.svc:{port}{path}"),
        }
    }
}
