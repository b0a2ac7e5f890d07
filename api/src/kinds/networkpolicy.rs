//! NetworkPolicy: the connections allowed to and from Pods.

use serde_json::json;

use super::common::{self, entries, set_text};
use super::{Column, Kind, Rules, plain, workload};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, selector, validate};

const PROTOCOLS: &[&str] = &["SCTP", "TCP", "UDP"];

/// NetworkPolicy.
pub(super) static NETWORK_POLICY: Kind = Kind::BuiltIn(&Rules {
    group: "networking.k8s.io",
    kind: "NetworkPolicy",
    plural: "networkpolicies",
    short_names: &["netpol"],
    schema: "io.k8s.api.networking.v1.NetworkPolicy",
    has_generation: true,
    default,
    prepare_create: |tree| meta::set_generation(tree, 1),
    prepare_update: common::keep_status,
    validate: validate_spec,
    columns: &[Column::name(), Column::new("Pod-Selector", "The Pods that the policy applies to."), Column::age()],
    cells: |tree, now| {
        let selector = workload::selector_cell(tree, "spec.podSelector");
        vec![meta::name(tree).into(), selector, crate::table::age(tree, now)]
    },
    ..plain()
});

/// Each direction with the name of its peers.
const DIRECTIONS: [(&str, &str); 2] = [("ingress", "from"), ("egress", "to")];

fn default(tree: &mut Tree) {
    let Some(spec) = tree.get_mut("spec").filter(|spec| spec.is_object()) else { return };
    for (direction, _) in DIRECTIONS {
        for rule in entries(spec, direction) {
            for port in entries(rule, "ports") {
                set_text(port, "protocol", "TCP");
            }
        }
    }
    if meta::list(spec, "policyTypes").is_empty() {
        let both = !meta::list(spec, "egress").is_empty();
        meta::set(spec, "policyTypes", if both { json!(["Ingress", "Egress"]) } else { json!(["Ingress"]) });
    }
}

fn validate_spec(tree: &Tree, faults: &mut Faults) {
    let path = Path::root("spec");
    selector::validate(&path.field("podSelector"), &tree["spec"]["podSelector"], faults);
    for (direction, peers) in DIRECTIONS {
        let path = path.field(direction);
        for (i, rule) in meta::list(tree, &format!("spec.{direction}")).iter().enumerate() {
            let path = path.index(i);
            let ports = path.field("ports");
            for (j, one) in meta::list(rule, "ports").iter().enumerate() {
                port(&ports.index(j), one, faults);
            }
            let path = path.field(peers);
            for (j, one) in meta::list(rule, peers).iter().enumerate() {
                peer(&path.index(j), one, faults);
            }
        }
    }
    let path = path.field("policyTypes");
    let types = meta::list(tree, "spec.policyTypes");
    if types.len() > 2 {
        faults.push(Fault::invalid(path, json!(types), "may not specify more than two policyTypes"));
        return;
    }
    for (i, ty) in types.iter().enumerate().filter(|(_, ty)| *ty != "Ingress" && *ty != "Egress") {
        faults.push(Fault::not_supported(path.index(i), ty.clone(), &["Egress", "Ingress"]));
    }
}

fn port(path: &Path<'_>, port: &Tree, faults: &mut Faults) {
    validate::one_of(&path.field("protocol"), meta::text(port, "protocol"), PROTOCOLS, faults);
    let end = meta::int(port, "endPort");
    let end_path = path.field("endPort");
    let path = path.field("port");
    match (port.get("port"), end) {
        (Some(Tree::String(name)), _) => {
            if let Some(end) = end {
                faults.push(Fault::invalid(end_path, end, "may not be specified when `port` is non-numeric"));
            }
            validate::push_all(&path, name.as_str(), validate::port_name(name), faults);
        }
        (Some(number), _) => {
            let number = number.as_i64().unwrap_or(0);
            validate::push_all(&path, number, validate::port(number), faults);
            let Some(end) = end else { return };
            if end < number {
                faults.push(Fault::invalid(end_path, number, "must be greater than or equal to `port`"));
            }
            validate::push_all(&end_path, end, validate::port(end), faults);
        }
        (None, Some(end)) => {
            faults.push(Fault::invalid(end_path, end, "may not be specified when `port` is not specified"));
        }
        (None, None) => {}
    }
}

fn peer(path: &Path<'_>, peer: &Tree, faults: &mut Faults) {
    let mut peers = 0;
    for field in ["podSelector", "namespaceSelector"] {
        if let Some(wanted) = meta::at(peer, field) {
            peers += 1;
            selector::validate(&path.field(field), wanted, faults);
        }
    }
    let Some(block) = meta::at(peer, "ipBlock") else {
        if peers == 0 {
            faults.push(Fault::required(path, "must specify a peer"));
        }
        return;
    };
    ip_block(&path.field("ipBlock"), block, faults);
    if peers > 0 {
        faults.push(Fault::forbidden(path, "may not specify both ipBlock and another peer"));
    }
}

fn ip_block(path: &Path<'_>, block: &Tree, faults: &mut Faults) {
    let text = meta::text(block, "cidr");
    if text.is_empty() {
        faults.push(Fault::required(path.field("cidr"), ""));
        return;
    }
    let Some(range) = common::cidr(&path.field("cidr"), text, faults) else { return };
    let path = path.field("except");
    for (i, text) in meta::strings(block, "except").enumerate() {
        let path = path.index(i);
        let Some(except) = common::cidr(&path, text, faults) else { continue };
        if !range.contains(&except) || except.prefix_len() == range.prefix_len() {
            faults.push(Fault::invalid(path, text, "must be a strict subset of `cidr`"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_a_range_and_its_holes_lie_in_it() {
        for (cidr, except, want) in [
            ("192.0.2.0/24", &["192.0.2.0/28"][..], None),
            ("2001:db8::/32", &["2001:db8:1::/48", "2001:db8::7/128"], None),
            ("::/0", &["fd00::/8"], None),
            (
                "2001:db8::/32",
                &["2001:db8::/32"],
                Some("except[0]: Invalid value: \"2001:db8::/32\": must be a strict"),
            ),
            ("2001:db8::/32", &["fd00::/8"], Some("must be a strict subset")),
            ("2001:db8::/32", &["192.0.2.0/28"], Some("must be a strict subset")),
            ("192.0.2.0/24", &["2001:db8::/64"], Some("must be a strict subset")),
            ("2001:db8::/32", &["2001:db8:1::/48", "2001:db8::7"], Some("except[1]: Invalid value")),
            ("2001:db8::1/32", &[], Some("must not have bits set beyond the prefix length")),
            ("::ffff:192.0.2.0/120", &[], Some("IPv4-mapped")),
            ("2001:db8::/129", &[], Some("must be a valid CIDR value")),
            ("", &[], Some("cidr: Required value")),
        ] {
            let mut faults = Faults::new();
            ip_block(&Path::root("ipBlock"), &json!({"cidr": cidr, "except": except}), &mut faults);
            let found = faults.iter().map(|fault| fault.to_string()).collect::<Vec<_>>().join("; ");
            assert!(want.map_or(found.is_empty(), |want| found.contains(want)), "{cidr} {except:?}: {found}");
        }
    }
}
