//! Admission of the settings of rollouts in waves: AgentUpdates, the annotations of DaemonSets, the windows of Sites.

use super::Attributes;
use crate::write::Part;
use crate::write::by_node::is_reserved;
use dhow_api::field::Faults;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta, site};
use dhow_fleet::waves::{self, Controls, Settings, Window, agents};
use dhow_net_types::{ISOLATION_LABEL, ISOLATION_STRICT};
use dhow_state::Key;
use dhow_types::Rng;

pub(super) const RESOURCES: &[&str] = &[waves::RESOURCE, site::RESOURCE, "daemonsets.apps"];

/// An approval holds for one rollout.
pub(super) fn withdraw_approval(attributes: &Attributes<'_>, new: &mut Tree, _: &mut Rng) -> Result<(), ApiError> {
    let is_spent = attributes.old.is_some_and(|old| waves::is_approval_spent(old, new));
    if let Some(Tree::Object(annotations)) = meta::at_mut(new, "metadata.annotations").filter(|_| is_spent) {
        annotations.retain(|key, _| key != waves::APPROVED);
    }
    Ok(())
}

/// Returns the labels by which an AgentUpdate selects nodes.
pub(super) fn selected_labels(update: &Tree) -> impl Iterator<Item = &str> {
    let expressions = meta::list(update, "spec.nodeSelector.matchExpressions").iter().map(|it| meta::text(it, "key"));
    meta::texts(update, "spec.nodeSelector.matchLabels").map(|(key, _)| key).chain(expressions)
}

/// Warns about a selector that lets any device become the first wave, and so release the next one.
fn open_selector(settings: &Settings, object: &Tree) -> Option<String> {
    let of_pods = meta::texts(object, "spec.template.spec.nodeSelector").map(|(key, _)| key);
    let keys: Vec<&str> = selected_labels(object).chain(of_pods).collect();
    let key = keys.first().filter(|_| settings.first_sites.is_empty() && !keys.iter().any(|key| is_reserved(key)))?;
    Some(format!(
        "a device can give itself the label `{key}` and become the first wave; name the first Sites, or select by a label \
         under `node-restriction.kubernetes.io/`"
    ))
}

/// Warns about what weakens the waves of a new or changed AgentUpdate.
fn weaknesses(attributes: &Attributes<'_>, new: &Tree) -> Vec<String> {
    let mut warnings = Vec::new();
    if attributes.old.is_some_and(|old| old["spec"]["nodeSelector"] != new["spec"]["nodeSelector"]) {
        let text = "nodes that the new selector leaves out keep their version, also in an undo; give each group its own AgentUpdate";
        warnings.push(text.to_owned());
    }
    let namespaces = attributes.ctx.view.list("namespaces");
    let mut isolated =
        namespaces.iter().filter(|it| it.index.label(ISOLATION_LABEL) == Some(ISOLATION_STRICT)).peekable();
    if isolated.peek().is_some() && isolated.all(|it| it.index.label(agents::GATES_LABEL).is_none()) {
        warnings.push(format!(
            "Pods of strictly isolated namespaces cannot stop this update; label those of your own applications `{}=true`",
            agents::GATES_LABEL
        ));
    }
    warnings
}

/// Refuses new faults, and warns about first Sites that do not exist.
pub(super) fn admit(attributes: &Attributes<'_>, new: &Tree) -> Result<Vec<String>, ApiError> {
    if !matches!(attributes.part, Part::Main) {
        return Ok(Vec::new());
    }
    let resource = attributes.kind.resource();
    let (settings, mut faults) = read(&resource, new);
    if let Some(old) = attributes.old {
        let (_, known) = read(&resource, old);
        faults.retain(|fault| !known.contains(fault));
    }
    if !faults.is_empty() {
        return Err(ApiError::invalid(&attributes.kind.qualified(), meta::name(new), &faults));
    }
    let warned_before = |old: &Tree| read(&resource, old).0.and_then(|settings| open_selector(&settings, old));
    let open = settings.as_ref().and_then(|settings| open_selector(settings, new));
    let open = open.filter(|warning| attributes.old.and_then(warned_before).as_ref() != Some(warning));
    let missing = settings.into_iter().flat_map(|settings| settings.first_sites).filter(|name| {
        !name.starts_with("node/") && attributes.ctx.view.get(&Key::new(site::RESOURCE, "", name.as_str())).is_none()
    });
    let is_new = resource == waves::RESOURCE
        && attributes.old.is_none_or(|old| {
            old["spec"] != new["spec"] && meta::annotation(old, waves::UNDONE) == meta::annotation(new, waves::UNDONE)
        });
    let missing = missing.map(|name| format!("the first wave names the Site {name}, which does not exist"));
    Ok(missing.chain(open).chain(if is_new { weaknesses(attributes, new) } else { Vec::new() }).collect())
}

fn read(resource: &str, object: &Tree) -> (Option<Settings>, Faults) {
    match resource {
        site::RESOURCE => (None, Window::of(object).err().map(|fault| *fault).into_iter().collect()),
        waves::RESOURCE => match agents::Spec::of(object) {
            Ok(spec) => (Some(spec.settings), Faults::new()),
            Err(faults) => (None, faults),
        },
        _ => {
            let mut faults = Faults::new();
            Controls::of(object, &mut faults);
            (Settings::of_daemon_set(object, &mut faults), faults)
        }
    }
}
