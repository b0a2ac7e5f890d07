//! Tests of further ServiceCIDRs, and of the status of FlowSchemas.

use super::*;
use crate::conditions::plan_updates;

impl Cluster {
    /// Writes the leader's updates until none is due.
    fn settle_conditions(&mut self) {
        loop {
            let ctx = context(&self.state);
            let Some((tree, part)) = plan_updates(ctx.view, &ctx.services, self.now).pop() else { return };
            let kind = Kinds::built_in().by_kind(meta::api_version(&tree), meta::kind(&tree)).unwrap();
            let name = Name { namespace: "", name: meta::name(&tree) };
            self.run(|ctx| update_part(ctx, kind, name, tree.clone(), part)).unwrap();
        }
    }

    /// Returns the status and reason of an object's first condition, once it is settled.
    fn condition(&mut self, resource: &str, name: &str) -> Option<String> {
        self.settle_conditions();
        let condition = &self.get(resource, name)?["status"]["conditions"][0];
        Some(format!("{} {}", meta::text(condition, "status"), meta::text(condition, "reason")))
    }
}

fn service_cidr(name: &str, range: &str) -> Tree {
    json!({"metadata": {"name": name}, "spec": {"cidrs": [range]}})
}

#[test]
fn a_further_range_is_used_when_the_default_one_is_full() {
    let mut cluster = Cluster::new();
    cluster.create(SERVICE_CIDRS, service_cidr("more", "203.0.113.0/30")).unwrap();
    let (kind, services) =
        (Kinds::built_in().by_group_resource("services").unwrap(), ServiceRanges::parse("10.43.0.0/28").unwrap());
    let mut add = |at: usize| {
        let tree = service(&format!("s{at}"), json!({}));
        cluster.run(|ctx| create(&Context { services, ..*ctx }, kind, "default", tree))
    };
    // The default range has 14 addresses, of which two are reserved.
    let ips: Vec<String> = (0..14).map(|at| meta::text(&add(at).unwrap(), "spec.clusterIP").to_owned()).collect();
    assert_eq!(ips.iter().position(|ip| ip.starts_with("203.0.113.")), Some(12), "{ips:?}");
    assert!(refusal(add(14)).ends_with("range is full"));
}

#[test]
fn a_range_stays_until_its_services_are_gone() {
    let mut cluster = Cluster::new();
    let at = |name: &str, ip: &str| service(name, json!({"clusterIP": ip}));
    cluster.create(SERVICE_CIDRS, service_cidr("more", "203.0.113.0/24")).unwrap();
    assert_eq!(cluster.condition(SERVICE_CIDRS, "more").unwrap(), "True ");
    cluster.create("services", at("a", "203.0.113.10")).unwrap();
    let external = service("b", json!({"externalIPs": ["203.0.113.11"]}));
    assert!(refusal(cluster.create("services", external)).contains("the cluster's own range 203.0.113.0/24"));

    cluster.delete(SERVICE_CIDRS, "more", &DeleteOptions::default()).unwrap();
    assert_eq!(cluster.condition(SERVICE_CIDRS, "more").unwrap(), "False Terminating");
    assert!(refusal(cluster.create("services", at("b", "203.0.113.11"))).contains("is not in the valid range"));
    let changed = cluster.merge("services", "a", json!({"spec": {"type": "NodePort"}})).unwrap();
    assert_eq!(changed["spec"]["clusterIP"], "203.0.113.10");
    cluster.delete("services", "a", &DeleteOptions::default()).unwrap();
    assert!(cluster.condition(SERVICE_CIDRS, "more").is_some(), "a write that allocates may be under way");
    cluster.now = cluster.now + 10_000;
    assert_eq!(cluster.condition(SERVICE_CIDRS, "more"), None);
}

#[test]
fn unusable_ranges_are_refused() {
    let mut cluster = Cluster::new();
    for (range, why) in [
        ("10.65.0.0/16", "may not overlap the range of Pod addresses, 10.64.0.0/10"),
        ("127.0.0.0/24", "may not be in the loopback range (127.0.0.0/8, ::1/128)"),
        ("203.0.113.1/32", "the prefix length must be between 8 and 30"),
        ("2001:db8::/64", "IPv6 is not configured on this cluster"),
    ] {
        let refused = refusal(cluster.create(SERVICE_CIDRS, service_cidr("more", range)));
        assert!(refused.ends_with(&format!("spec.cidrs[0]: Invalid value: \"{range}\": {why}")), "{refused}");
    }
}

#[test]
fn a_flow_schema_dangles_until_its_priority_level_exists() {
    let (mut cluster, [schemas, levels]) = (Cluster::new(), crate::fairness::FLOW_RESOURCES);
    let schema = json!({"metadata": {"name": "s"}, "spec": {"priorityLevelConfiguration": {"name": "l"}}});
    cluster.create(schemas, schema).unwrap();
    assert_eq!(cluster.condition(schemas, "s").unwrap(), "True NotFound");
    let spec = json!({"type": "Limited", "limited": {"limitResponse": {"type": "Reject"}}});
    cluster.create(levels, json!({"metadata": {"name": "l"}, "spec": spec})).unwrap();
    assert_eq!(cluster.condition(schemas, "s").unwrap(), "False Found");
}
