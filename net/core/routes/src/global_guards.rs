//! The keys in the ConfigMap of ingress-nginx that restrict access to all Ingresses of a class.
//!
//! The proxy enforces none of them, so they close those Ingresses. Nodes cannot read that ConfigMap: the control plane
//! records the keys on the IngressClass, in [`GLOBAL_GUARDS`].

use crate::annotations::{PREFIX, truth};
use crate::guards::is_off;
use crate::{CONTROLLER, ObjectName, Policy, Problem};
use dhow_api::{Tree, meta};

/// The annotation of an IngressClass with its guards: `KEY=NAMESPACE/CONFIGMAP`, separated by commas.
pub const GLOBAL_GUARDS: &str = "dhow.dev/global-guards";

/// The namespace in which ingress-nginx is installed by default.
const OWN_NAMESPACE: &str = "ingress-nginx";
/// The namespace in which distributions install it.
const SYSTEM_NAMESPACE: &str = "kube-system";

/// Each key, with the setting of an Ingress that overrides it in ingress-nginx. Snippets and plugins can do anything.
const KEYS: [(&str, Option<Override>); 18] = [
    ("global-auth-url", Some(Override::Auth)),
    ("global-auth-snippet", Some(Override::Auth)),
    ("whitelist-source-range", Some(Override::Allow)),
    ("allowlist-source-range", Some(Override::Allow)),
    ("denylist-source-range", Some(Override::Deny)),
    ("enable-modsecurity", Some(Override::Firewall)),
    ("enable-owasp-modsecurity-crs", Some(Override::Firewall)),
    ("modsecurity-snippet", Some(Override::Firewall)),
    ("block-cidrs", None),
    ("block-referers", None),
    ("block-user-agents", None),
    ("bind-address", None),
    ("plugins", None),
    ("main-snippet", None),
    ("http-snippet", None),
    ("server-snippet", None),
    ("location-snippet", None),
    ("stream-snippet", None),
];

/// A setting of an Ingress that takes the place of a global guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Override {
    Auth,
    Allow,
    Deny,
    Firewall,
}

impl Override {
    /// Lists those of an Ingress, whose annotations gave `policy`.
    pub(crate) fn read(ingress: &Tree, policy: &Policy) -> Vec<Self> {
        let turns_off = |name: &str| {
            let mut is_on = true;
            truth(meta::annotation(ingress, &format!("{PREFIX}{name}")).unwrap_or("").trim(), &mut is_on);
            !is_on
        };
        let all = [
            (Self::Auth, policy.external_auth.is_some() || turns_off("enable-global-auth")),
            (Self::Allow, !policy.allow.is_empty()),
            (Self::Deny, !policy.deny.is_empty()),
            (Self::Firewall, turns_off("enable-modsecurity")),
        ];
        all.into_iter().filter_map(|(setting, is_set)| is_set.then_some(setting)).collect()
    }

    fn annotation(self) -> &'static str {
        match self {
            Self::Auth => "auth-url",
            Self::Allow => "whitelist-source-range",
            Self::Deny => "denylist-source-range",
            Self::Firewall => "enable-modsecurity: \"false\"",
        }
    }
}

/// A guard that is recorded on a class.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GlobalGuard {
    /// The key.
    pub key: String,
    /// The ConfigMap, as `NAMESPACE/NAME`.
    pub config_map: String,
}

impl GlobalGuard {
    /// Lists the guards that are recorded on an IngressClass.
    pub fn recorded(class: &Tree) -> Vec<Self> {
        let entries = meta::annotation(class, GLOBAL_GUARDS).unwrap_or("").split(',');
        let guard = |(key, config_map): (&str, &str)| Self { key: key.to_owned(), config_map: config_map.to_owned() };
        entries.filter_map(|entry| entry.split_once('=')).map(guard).collect()
    }

    /// Records the guards of `config_maps` on an IngressClass, whatever a client wrote there. Each key is recorded once.
    pub fn record(class: &mut Tree, config_maps: &[Tree]) {
        let entry = |(key, _): &(&str, _)| {
            let config_map = config_maps.iter().find(|config_map| is_set(config_map, key))?;
            Some(format!("{key}={}/{}", meta::namespace(config_map), meta::name(config_map)))
        };
        let entries: Vec<String> = KEYS.iter().filter_map(entry).collect();
        if !entries.is_empty() {
            meta::set_annotation(class, GLOBAL_GUARDS, &entries.join(","));
        } else if let Some(annotations) = meta::at_mut(class, "metadata.annotations").and_then(Tree::as_object_mut) {
            annotations.remove(GLOBAL_GUARDS);
        }
    }

    pub(crate) fn overridden_by(&self) -> Option<Override> {
        KEYS.iter().find(|(key, _)| *key == self.key)?.1
    }

    /// Describes the effect on an Ingress that does not override it.
    pub fn problem(&self) -> Problem {
        let Self { key, config_map } = self;
        let own =
            self.overridden_by().map(|it| format!("the Ingress has the annotation `{PREFIX}{}` or ", it.annotation()));
        let own = own.unwrap_or_default();
        let message = format!(
            "`{key}` in ConfigMap `{config_map}` cannot be enforced: all requests are denied until {own}that key is removed"
        );
        Problem::new("GlobalGuard", message)
    }
}

fn is_set(config_map: &Tree, key: &str) -> bool {
    let value = config_map["data"][key].as_str().unwrap_or("").trim();
    !value.is_empty() && !is_off(value)
}

/// The ConfigMaps that configure an IngressClass which Dhow has taken over from ingress-nginx.
///
/// Their namespaces are the cluster administrator's, or the class names them. No label or name makes a ConfigMap of
/// another namespace count, so a team cannot close the routes of others.
#[derive(Debug)]
pub struct NginxConfigMaps {
    parameters: Option<ObjectName>,
}

impl NginxConfigMaps {
    /// Returns `None` unless the class is Dhow's, and has `nginx` in its name or a ConfigMap as its parameters.
    pub fn of(class: &Tree) -> Option<Self> {
        let parameter = |field: &str| meta::text(&class["spec"]["parameters"], field);
        let is_config_map = parameter("kind") == "ConfigMap" && parameter("apiGroup").is_empty();
        let parameters = is_config_map.then(|| ObjectName::new(parameter("namespace"), parameter("name")));
        let is_adopted = meta::name(class).contains("nginx") || parameters.is_some();
        (is_adopted && meta::text(class, "spec.controller") == CONTROLLER).then_some(Self { parameters })
    }

    /// Lists the namespaces to search.
    pub fn namespaces(&self) -> impl Iterator<Item = &str> {
        self.parameters.iter().map(|named| &*named.namespace).chain([OWN_NAMESPACE, SYSTEM_NAMESPACE])
    }

    /// Checks whether a ConfigMap is one of them.
    pub fn contains(&self, namespace: &str, name: &str) -> bool {
        namespace == OWN_NAMESPACE
            || (namespace == SYSTEM_NAMESPACE && name.contains("nginx"))
            || self.parameters.as_ref().is_some_and(|named| *named.namespace == *namespace && *named.name == *name)
    }
}
