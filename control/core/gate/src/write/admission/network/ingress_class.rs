//! Admission of IngressClasses that Dhow takes over from ingress-nginx.

use crate::write::admission::Attributes;
use dhow_api::Tree;
use dhow_api::status::ApiError;
use dhow_routes::{GlobalGuard, NginxConfigMaps};
use dhow_types::Rng;

const NONE_FOUND: &str = "no access restrictions were found in a ConfigMap of ingress-nginx. If yours has some, such as \
    `global-auth-url` or `whitelist-source-range`, the Ingresses of this class are served without them, unless that \
    ConfigMap is in the namespace `ingress-nginx` or the class names it in `spec.parameters`";

/// Records the guards with the write itself, so that no node sees the class without them.
pub(crate) fn record_guards(attributes: &Attributes<'_>, class: &mut Tree, _: &mut Rng) -> Result<(), ApiError> {
    let mut config_maps = Vec::new();
    if let Some(own) = NginxConfigMaps::of(class) {
        let candidates = own.namespaces().flat_map(|namespace| attributes.ctx.view.list_in("configmaps", namespace));
        config_maps
            .extend(candidates.filter(|map| own.contains(&map.key.namespace, &map.key.name)).map(|map| map.tree()));
    }
    GlobalGuard::record(class, &config_maps);
    Ok(())
}

/// Warns of the guards that close routes. A new class without any warns too, because the ConfigMap may be elsewhere.
pub(crate) fn admit(attributes: &Attributes<'_>, class: &Tree) -> Result<Vec<String>, ApiError> {
    let guards = GlobalGuard::recorded(class);
    if guards.is_empty() && attributes.is_create() && NginxConfigMaps::of(class).is_some() {
        return Ok(vec![NONE_FOUND.to_owned()]);
    }
    Ok(guards.iter().map(|guard| format!("for each Ingress of this class, {}", guard.problem().message)).collect())
}
