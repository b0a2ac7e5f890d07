//! Single points of failure. They are notes, because a cluster may be meant to have them.

use crate::findings::Findings;
use crate::report::{Problem, Ref};
use crate::snapshot::Snapshot;
use dhow_api::{Tree, meta};
use dhow_net_types::INGRESS_NODE_LABEL;
use dhow_routes::IngressClasses;

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    let Some(status) = cluster.control.as_ref().ok().filter(|_| cluster.namespace.is_none()) else { return };
    let members = meta::list(status, "members");
    let nodes = cluster.all("Node").count();
    let voters = members.iter().filter(|it| ["leader", "voter", "witness"].contains(&meta::text(it, "role")));
    if voters.count() == 2 {
        let note = Problem::expected("TwoVoters", "The loss of either control node stops the API")
            .cause("A majority of two is both of them.")
            .next("Add a third control node or a witness with `dhow member add`.");
        found.add_to(Ref::cluster(), note);
    }
    let ingress: Vec<&Tree> =
        cluster.all("Node").filter(|it| meta::label(it, INGRESS_NODE_LABEL) == Some("true")).collect();
    let classes = IngressClasses::read(cluster.all("IngressClass"));
    let served = cluster.all("Ingress").filter(|it| cluster.observed.routes(it).is_some_and(|it| classes.have(it)));
    if let ([only], 2.., Some(_)) = (&ingress[..], nodes, served.chain(cluster.all("Gateway")).next()) {
        let note = Problem::expected("OneIngressNode", "Ingresses and Gateways depend on one node")
            .cause(format!("Only node `{}` serves them.", meta::name(only)))
            .next(format!("Let another serve them too: `kubectl label node NAME {INGRESS_NODE_LABEL}=true`."));
        found.add_to(Ref::cluster(), note);
    }
    // A member that is down or of an earlier release may have such a backup.
    let full = members.iter().filter(|member| member["role"] != "witness");
    if !members.is_empty() && full.into_iter().all(|member| member["hasBackupElsewhere"] == false) {
        let note = Problem::expected("NoBackupElsewhere", "No recent backup has left the control nodes")
            .cause("Their own backups are lost with their disks.")
            .next("Set `backup-s3-url`, or run `dhow backup` daily on another machine.");
        found.add_to(Ref::cluster(), note);
    }
}
