//! Admission of the settings of rollouts in waves: AgentUpdates, the annotations of DaemonSets, the windows of Sites.

use super::Attributes;
use crate::write::Part;
use dhow_api::field::Faults;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta, site};
use dhow_fleet::waves::{self, Controls, Settings, Window, agents};
use dhow_state::Key;

pub(super) const RESOURCES: &[&str] = &[waves::RESOURCE, site::RESOURCE, "daemonsets.apps"];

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
    let missing = settings.into_iter().flat_map(|settings| settings.first_sites).filter(|name| {
        !name.starts_with("node/") && attributes.ctx.view.get(&Key::new(site::RESOURCE, "", name.as_str())).is_none()
    });
    Ok(missing.map(|name| format!("the first wave names the Site {name}, which does not exist")).collect())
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
