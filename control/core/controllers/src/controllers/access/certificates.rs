//! CertificateSigningRequests: requests approval for kubelet requests that can be approved automatically, requests
//! signing for approved ones whose signer uses the cluster's CA, and deletes old requests.

use crate::cache::{Cache, Seen};
use crate::io::{Propagation, Write};
use crate::plan::{Controller, Ctx, Plan, delete};
use crate::views::resource;
use dhow_api::kinds::CLUSTER_SIGNERS;
use dhow_api::{Tree, meta};
use dhow_state::Key;
use dhow_types::Time;

/// The signer whose requests may need nobody's approval.
const KUBELET_CLIENT: &str = CLUSTER_SIGNERS[1];

/// How long a request stays that is over: long enough to fetch its certificate.
const DONE_MS: u64 = 3600 * 1000;
/// How long one stays that waits for somebody.
const WAITING_MS: u64 = 24 * 3600 * 1000;

pub(crate) const CONTROLLER: Controller = Controller { name: "csrsigning-controller", wakes, reconcile };

fn wakes(_: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if seen.is(resource::CERTIFICATE_REQUESTS) && seen.new.is_some() {
        wake(seen.key.clone());
    }
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(request) = ctx.cache.object(key).filter(|request| !request.index.deleting) else { return plan };
    let tree = request.tree();
    let decided = |ty: &str| {
        let conditions = meta::list(&tree, "status.conditions");
        conditions.iter().find(|condition| meta::text(condition, "type") == ty)
    };
    let is_issued = !meta::text(&tree, "status.certificate").is_empty();
    let approved = decided("Approved");
    let over = decided("Denied").or_else(|| decided("Failed"));
    let signer = meta::text(&tree, "spec.signerName");
    if approved.is_some() && over.is_none() && !is_issued && CLUSTER_SIGNERS.contains(&signer) {
        plan.write(Write::SignCertificate { tree });
        return plan;
    }
    let dated = |condition: &Tree| Time::parse(meta::text(condition, "lastUpdateTime")).ok();
    let end = match (over, approved) {
        (Some(over), _) => dated(over).map(|at| at + DONE_MS),
        (None, Some(approved)) => dated(approved).map(|at| at + if is_issued { DONE_MS } else { WAITING_MS }),
        (None, None) => Time::parse(meta::text(&tree, "metadata.creationTimestamp")).ok().map(|at| at + WAITING_MS),
    };
    match end.map(|end| end.ms_since(ctx.now)) {
        Some(0) => plan.write(delete(request, Propagation::Background)),
        // Refused, it is asked for again after a while: the requester may be given the leave meanwhile.
        Some(_) if signer == KUBELET_CLIENT && approved.is_none() && over.is_none() => {
            plan.write(Write::ApproveCertificate { tree });
        }
        Some(left_ms) => plan.again_in(left_ms),
        None => {}
    }
    plan
}
