//! Records the field managers of a write in `metadata.managedFields`.

use super::{By, Context};
use crate::access::user::User;
use dhow_api::apply::{self as owners, Manager};
use dhow_api::kinds::Kind;
use dhow_api::{Tree, meta};

const MANAGED_FIELDS: &str = "metadata.managedFields";

/// The field manager of the controllers. Tools such as Argo CD are configured with Kubernetes' name for it.
pub(crate) const CONTROLLERS: &str = "kube-controller-manager";
/// The field manager of agents.
const AGENTS: &str = "kubelet";

/// Records an update in the version of its request. Both trees are in the stored form; a new object has no `old`.
pub(super) fn track(ctx: &Context<'_>, served: &Kind, old: Option<&Tree>, new: &mut Tree, subresource: &str) {
    let name = match ctx.by {
        By::Settled => return,
        By::Client(name) => name,
        By::Cluster if !old.is_some_and(owners::is_tracked) => return drop(meta::remove(new, MANAGED_FIELDS)),
        By::Cluster if ctx.user.and_then(User::node).is_some() => AGENTS,
        By::Cluster => CONTROLLERS,
    };
    let by = Manager { name, subresource, now: ctx.now };
    if served.is_stored() {
        return owners::track(served, old, new, by, ctx.conversions);
    }
    let old = old.map(|old| super::shown(served, old));
    let mut tracked = super::shown(served, new);
    owners::track(served, old.as_ref(), &mut tracked, by, ctx.conversions);
    meta::set_or_remove(new, MANAGED_FIELDS, meta::remove(&mut tracked, MANAGED_FIELDS));
}
