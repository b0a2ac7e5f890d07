//! References to other objects, and the ReferenceGrants that allow them across namespaces.

use super::status::Condition;
use super::{ClusterLookup, GROUP, Gateways};
use crate::{ObjectName, Source, SourceKind};
use dhow_api::{Tree, meta};

/// The object that a reference names. Without a namespace, it is in the referrer's.
pub(super) fn target(namespace: &str, reference: &Tree) -> ObjectName {
    let other = meta::text(reference, "namespace");
    ObjectName::new(if other.is_empty() { namespace } else { other }, meta::text(reference, "name"))
}

/// A reference to a Secret or a ConfigMap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SourceRef {
    pub(super) name: ObjectName,
    /// `None` for any other kind.
    pub(super) kind: Option<SourceKind>,
}

impl SourceRef {
    pub(super) fn read(namespace: &str, tree: &Tree) -> Self {
        let kind = match (meta::text(tree, "group"), meta::text(tree, "kind")) {
            ("", "" | "Secret") => Some(SourceKind::Secret),
            ("", "ConfigMap") => Some(SourceKind::ConfigMap),
            _ => None,
        };
        Self { name: target(namespace, tree), kind }
    }
}

/// The object that has a reference.
#[derive(Clone, Copy)]
pub(super) struct Referrer<'a> {
    pub(super) kind: &'a str,
    pub(super) namespace: &'a str,
}

/// A ReferenceGrant.
#[derive(Clone, Debug)]
pub(super) struct Grant {
    /// Group, kind and namespace.
    from: Vec<[String; 3]>,
    /// Group, kind and name; all of the kind without a name.
    to: Vec<[String; 3]>,
}

impl Grant {
    pub(super) fn read(tree: &Tree) -> Self {
        let texts = |one: &Tree, fields: [&str; 3]| fields.map(|field| meta::text(one, field).to_owned());
        let all = |path: &str, fields| meta::list(tree, path).iter().map(|one| texts(one, fields)).collect();
        Self { from: all("spec.from", ["group", "kind", "namespace"]), to: all("spec.to", ["group", "kind", "name"]) }
    }

    fn allows(&self, from: Referrer<'_>, to_kind: &str, to: &str) -> bool {
        self.from
            .iter()
            .any(|[group, kind, namespace]| group == GROUP && kind == from.kind && namespace == from.namespace)
            && self
                .to
                .iter()
                .any(|[group, kind, name]| group.is_empty() && kind == to_kind && (name.is_empty() || name == to))
    }
}

/// The usable CAs of a list of references, and the `ResolvedRefs` condition about the first other one.
pub(super) type Authorities = (Vec<Source>, Option<Condition>);

impl Gateways {
    /// Whether an object may refer to one of the core group.
    pub(super) fn permits(&self, from: Referrer<'_>, to_kind: &str, to: &ObjectName) -> bool {
        let grants = self.grants.range(ObjectName::new(&to.namespace, "")..);
        let mut grants = grants.take_while(|(name, _)| name.namespace == to.namespace);
        *to.namespace == *from.namespace || grants.any(|(_, grant)| grant.allows(from, to_kind, &to.name))
    }

    fn check_grant(&self, from: Referrer<'_>, to: &Source) -> Result<(), Condition> {
        let words = || format!("no ReferenceGrant allows the {} to use {to}", from.kind);
        let is_permitted = self.permits(from, to.kind.name(), &to.name);
        is_permitted.then_some(()).ok_or_else(|| Condition::bad("ResolvedRefs", "RefNotPermitted", words()))
    }

    /// Checks a reference to a certificate with its key. `invalid` is the reason for a wrong kind or content.
    pub(super) fn check_key(
        &self,
        from: Referrer<'_>,
        key: &SourceRef,
        invalid: &'static str,
        facts: &dyn ClusterLookup,
    ) -> Result<(), Condition> {
        let secret = Source::secret(key.name.clone());
        self.check_grant(from, &secret)?;
        let words = match key.kind {
            Some(SourceKind::Secret) if facts.has_key(&key.name) => return Ok(()),
            Some(SourceKind::Secret) => format!("{secret} does not exist or lacks a certificate and a matching key"),
            _ => "a certificate reference must be to a Secret".to_owned(),
        };
        Err(Condition::bad("ResolvedRefs", invalid, words))
    }

    /// Checks references to CA certificates. `wrong_kind` is the reason for an unsupported kind.
    pub(super) fn check_authorities(
        &self,
        from: Referrer<'_>,
        references: &[SourceRef],
        wrong_kind: &'static str,
        facts: &dyn ClusterLookup,
    ) -> Authorities {
        let check = |reference: &SourceRef| {
            let words = "a CA certificate reference must be to a ConfigMap or a Secret";
            let kind = reference.kind.ok_or_else(|| Condition::bad("ResolvedRefs", wrong_kind, words))?;
            let source = Source { kind, name: reference.name.clone() };
            self.check_grant(from, &source)?;
            if !facts.has_authority(&source) {
                let words = format!("{source} does not exist or has no certificate in `ca.crt`");
                return Err(Condition::bad("ResolvedRefs", "InvalidCACertificateRef", words));
            }
            Ok(source)
        };
        let checked: Vec<_> = references.iter().map(check).collect();
        (checked.iter().flatten().cloned().collect(), checked.into_iter().find_map(Result::err))
    }

    /// Whether a served Gateway or one of its ListenerSets uses a Secret as a certificate, and may.
    pub fn uses_key(&self, secret: &ObjectName) -> bool {
        self.members().any(|(member, _)| {
            let keys = member.listeners.iter().flat_map(|listener| &listener.certificates);
            keys.chain(&member.client_key).any(|key| key.name == *secret)
                && self.permits(member.referrer(), "Secret", secret)
        })
    }

    /// Whether a served Gateway or a BackendTLSPolicy trusts the CAs of an object, and may.
    pub fn uses_authority(&self, source: &Source) -> bool {
        let is_it = |one: &SourceRef| one.kind == Some(source.kind) && one.name == source.name;
        self.policies.values().any(|policy| policy.authorities.iter().any(is_it))
            || self.members().any(|(member, _)| {
                member.validations.iter().flat_map(|(_, one)| one).flat_map(|one| &one.authorities).any(is_it)
                    && self.permits(member.referrer(), source.kind.name(), &source.name)
            })
    }
}
