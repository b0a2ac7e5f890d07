//! Resolves the parameter objects of a policy from its `paramKind` and the binding's `paramRef`.

use super::{Binding, Policy, PolicyContext, conversion_error};
use dhow_api::kinds::{Kind, Kinds};
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, meta};
use dhow_state::{Key, Object};

/// Which objects.
#[derive(Debug)]
pub(super) struct ParamRef {
    namespace: String,
    /// Those that the selector selects if it is empty.
    name: String,
    selector: LabelSelector,
    /// Whether requests are refused where there are none.
    denies_without: bool,
}

impl ParamRef {
    pub(super) fn read(tree: &Tree) -> ParamRef {
        let selector = meta::at(tree, "selector").map(LabelSelector::from_tree);
        ParamRef {
            namespace: meta::text(tree, "namespace").to_owned(),
            name: meta::text(tree, "name").to_owned(),
            selector: selector.and_then(Result::ok).unwrap_or_default(),
            denies_without: meta::text(tree, "parameterNotFoundAction") == "Deny",
        }
    }
}

impl Policy {
    /// The kind of its parameters, if it has any.
    pub(super) fn params_kind<'k>(&self, kinds: &'k Kinds) -> Result<Option<&'k Kind>, String> {
        let Some((api_version, kind)) = &self.param_kind else { return Ok(None) };
        let found = kinds.by_kind(api_version, kind);
        let slash = if api_version.contains('/') { "" } else { "/" };
        let why = || format!("failed to find resource referenced by paramKind: '{slash}{api_version}, Kind={kind}'");
        found.map(Some).ok_or_else(why)
    }
}

impl Binding {
    /// The objects with which the policy is to be asked, one after the other. Null stands for none.
    pub(super) fn params(
        &self,
        kind: Option<&Kind>,
        namespace: &str,
        world: PolicyContext<'_>,
    ) -> Result<Vec<Tree>, String> {
        let (Some(kind), Some(wanted)) = (kind, &self.params) else { return Ok(vec![Tree::Null]) };
        let namespace = match (kind.namespaced(), &*wanted.namespace, namespace) {
            (false, "", _) => "",
            (false, ..) => {
                return Err("paramRef.namespace must not be provided for a cluster-scoped `paramKind`".into());
            }
            (true, "", "") => {
                let why = "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources";
                return Err(why.into());
            }
            (true, "", own) => own,
            (true, given, _) => given,
        };
        let shown = |object: &Object| {
            let mut tree = world.conversions.convert(&object.tree(), kind.stored(), kind).map_err(conversion_error)?;
            kind.from_stored(&mut tree);
            Ok(tree)
        };
        let resource = kind.stored().resource();
        let view = world.view;
        // All are requested before any result is used, so that one webhook call converts them.
        let found: Vec<Result<Tree, String>> = if wanted.name.is_empty() {
            let all = view.list_in(&resource, namespace);
            let selected = all.iter().filter(|object| wanted.selector.matches_labels(&object.index.labels));
            selected.map(|object| shown(object)).collect()
        } else {
            view.get(&Key::new(resource, namespace, wanted.name.as_str())).iter().map(|object| shown(object)).collect()
        };
        if found.is_empty() && wanted.denies_without {
            return Err("no params found for policy binding with `Deny` parameterNotFoundAction".into());
        }
        found.into_iter().collect()
    }
}
