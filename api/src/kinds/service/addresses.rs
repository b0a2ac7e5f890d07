//! A Service's addresses and their families: `clusterIP`, `clusterIPs`, `ipFamilies` and `ipFamilyPolicy`.
//!
//! These rules depend only on the Service. The allocator checks which families the cluster supports.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde_json::json;

use super::service_type;
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

const FAMILIES: &[&str] = &["IPv4", "IPv6"];
const POLICIES: &[&str] = &["PreferDualStack", "RequireDualStack", "SingleStack"];

/// The name that the API has for the family of an address.
fn family(ip: IpAddr) -> &'static str {
    if ip.is_ipv6() { "IPv6" } else { "IPv4" }
}

fn texts<'a>(tree: &'a Tree, path: &str) -> Vec<&'a str> {
    meta::strings(tree, path).collect()
}

fn is_headless(tree: &Tree) -> bool {
    meta::text(tree, "spec.clusterIP") == "None" || texts(tree, "spec.clusterIPs") == ["None"]
}

/// The families that a stored service has. Releases without IPv6 took any, and gave IPv4 addresses all the same.
fn families_of(stored: &Tree) -> Vec<&str> {
    let named = texts(stored, "spec.ipFamilies");
    let ips = texts(stored, "spec.clusterIPs");
    let has = |i: usize| ips.get(i).and_then(|ip| ip.parse().ok()).map(family);
    named.into_iter().enumerate().map(|(i, named)| has(i).unwrap_or(named)).collect()
}

/// Keeps what an update does not name. Both forms must be of a type that has addresses.
pub(super) fn keep(new: &mut Tree, old: &Tree) {
    for field in ["spec.clusterIP", "spec.clusterIPs", "spec.ipFamilies", "spec.ipFamilyPolicy"] {
        let is_empty = meta::text(new, field).is_empty() && meta::list(new, field).is_empty();
        if let Some(value) = meta::at(old, field).filter(|_| is_empty) {
            meta::set(new, field, value.clone());
        }
    }
    // A client that knows only one address has changed that.
    let one = meta::text(new, "spec.clusterIP").to_owned();
    if one != meta::text(old, "spec.clusterIP") && texts(new, "spec.clusterIPs") == texts(old, "spec.clusterIPs") {
        meta::set(new, "spec.clusterIPs", json!([one]));
    }
}

/// Brings the two spellings of the first address together, and fills in the policy and the families.
pub(super) fn settle(tree: &mut Tree, old: Option<&Tree>) {
    if service_type(tree) == "ExternalName" {
        return;
    }
    let one = meta::text(tree, "spec.clusterIP").to_owned();
    let first = texts(tree, "spec.clusterIPs").first().copied().unwrap_or_default().to_owned();
    match (one.as_str(), first.as_str()) {
        ("", "") => {}
        ("", first) => meta::set(tree, "spec.clusterIP", first),
        (one, "") => meta::set(tree, "spec.clusterIPs", json!([one])),
        _ => {}
    }
    // Nobody knows of which families the endpoints will be that somebody writes.
    let is_open = is_headless(tree) && meta::map(tree, "spec.selector").is_none_or(serde_json::Map::is_empty);
    let policy = match meta::text(tree, "spec.ipFamilyPolicy") {
        "" if is_open => "RequireDualStack",
        "" => "SingleStack",
        policy => policy,
    }
    .to_owned();
    // Who asks for one family gives the second one back.
    for field in ["spec.clusterIPs", "spec.ipFamilies"] {
        let is_kept = old.is_some_and(|old| meta::at(old, field) == meta::at(tree, field));
        if let Some(Tree::Array(list)) = meta::at_mut(tree, field).filter(|_| is_kept && policy == "SingleStack") {
            list.truncate(1);
        }
    }
    let named = texts(tree, "spec.ipFamilies");
    let stored = old.filter(|old| texts(old, "spec.ipFamilies") == named).map(families_of);
    let mut families: Vec<String> = stored.unwrap_or(named).into_iter().map(str::to_owned).collect();
    let ips = texts(tree, "spec.clusterIPs").into_iter().map_while(|ip| ip.parse().ok());
    families.extend(ips.skip(families.len()).map(|ip| family(ip).to_owned()).collect::<Vec<_>>());
    if families.is_empty() {
        families.push("IPv4".to_owned());
    }
    if is_open && policy != "SingleStack" && families.len() == 1 {
        families.extend(FAMILIES.iter().map(|family| (*family).to_owned()).find(|family| *family != families[0]));
    }
    meta::set(tree, "spec.ipFamilies", families);
    meta::set(tree, "spec.ipFamilyPolicy", policy);
}

/// Checks the fields against each other, in a service of a type that has addresses.
pub(super) fn check(path: &Path<'_>, spec: &Tree, faults: &mut Faults) {
    let ips = texts(spec, "clusterIPs");
    let families = texts(spec, "ipFamilies");
    let ips_at = path.field("clusterIPs");
    let families_at = path.field("ipFamilies");
    let policy_at = path.field("ipFamilyPolicy");
    let policy = meta::text(spec, "ipFamilyPolicy");
    let all = || Tree::from(ips.clone());
    let one = meta::text(spec, "clusterIP");
    if !one.is_empty() && ips.first().is_some_and(|first| !first.is_empty() && *first != one) {
        faults.push(Fault::invalid(ips_at, all(), "first value must match `clusterIP`"));
    }
    let mut seen = BTreeSet::new();
    for (i, family) in families.iter().enumerate() {
        validate::one_of(&families_at.index(i), family, FAMILIES, faults);
        if !seen.insert(family) {
            faults.push(Fault::duplicate(families_at.index(i), *family));
        }
    }
    validate::one_of(&policy_at, policy, POLICIES, faults);
    let before = faults.len();
    for (i, ip) in ips.iter().enumerate() {
        match *ip {
            "None" if i == 0 && ips.len() == 1 => {}
            "None" if i == 0 => {
                faults.push(Fault::invalid(ips_at, all(), "'None' must be the first and only value"));
            }
            ip => validate::push_all(&ips_at.index(i), ip, validate::ip(ip), faults),
        }
    }
    if ips.len() > 2 {
        faults.push(Fault::invalid(ips_at, all(), "may only hold up to 2 values"));
    }
    if faults.len() > before {
        return;
    }
    let found: Vec<&str> = ips.iter().filter_map(|ip| ip.parse().ok()).map(family).collect();
    if let [first, second] = found[..]
        && first == second
    {
        faults.push(Fault::invalid(ips_at, all(), "may specify no more than one IP for each IP family"));
    }
    for (i, (found, named)) in found.iter().zip(&families).enumerate() {
        if found != named {
            let words = format!("expected an {named} value as indicated by `ipFamilies[{i}]`");
            faults.push(Fault::invalid(ips_at.index(i), ips[i], words));
        }
    }
    for (count, what) in [(ips.len(), "cluster IPs"), (families.len(), "IP families")] {
        if policy == "SingleStack" && count == 2 {
            let words = format!("must be 'RequireDualStack' or 'PreferDualStack' when multiple {what} are specified");
            faults.push(Fault::invalid(policy_at, policy, words));
        }
    }
}

/// The second family may come and go. The first one stays, and so do the addresses.
pub(super) fn check_update(new: &Tree, old: &Tree, faults: &mut Faults) {
    if service_type(new) == "ExternalName" || service_type(old) == "ExternalName" {
        return;
    }
    let was_headless = is_headless(old);
    let is_headless = is_headless(new);
    if was_headless && is_headless {
        return;
    }
    let policy = meta::text(new, "spec.ipFamilyPolicy");
    for (field, what) in [("spec.clusterIPs", "cluster IP"), ("spec.ipFamilies", "IP family")] {
        let was = if field == "spec.ipFamilies" { families_of(old) } else { texts(old, field) };
        let is = texts(new, field);
        if policy != "SingleStack" && is.len() < was.len() {
            let words = format!("must be 'SingleStack' to release the secondary {what}");
            faults.push(Fault::invalid("spec.ipFamilyPolicy", policy, words));
        }
        if field == "spec.ipFamilies" && was_headless != is_headless {
            continue;
        }
        for (i, _) in was.iter().zip(&is).enumerate().filter(|(_, (was, is))| was != is) {
            faults.push(Fault::invalid(format!("{field}[{i}]"), is.clone(), "may not change once set"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::Kinds;
    use crate::patch;

    /// The fields in one line, or what is wrong.
    fn shown(tree: &Tree) -> String {
        let list = |field| texts(tree, field).join(",");
        let policy = meta::text(tree, "spec.ipFamilyPolicy");
        format!("{} {} {policy}", list("spec.clusterIPs"), list("spec.ipFamilies"))
    }

    fn service(spec: Tree) -> Tree {
        let mut tree = json!({"metadata": {"name": "web", "namespace": "default"}, "spec": spec});
        if meta::text(&tree, "spec.clusterIP") != "None" {
            meta::set(&mut tree, "spec.ports", json!([{"port": 80}]));
        }
        tree
    }

    #[test]
    fn a_service_has_one_family_unless_it_asks_for_two() {
        let kinds = Kinds::built_in();
        let kind = kinds.by_group_resource("services").unwrap();
        for (spec, expected) in [
            (json!({}), " IPv4 SingleStack"),
            (json!({"ipFamilyPolicy": "PreferDualStack"}), " IPv4 PreferDualStack"),
            (json!({"ipFamilies": ["IPv6"]}), " IPv6 SingleStack"),
            (json!({"clusterIP": "fd00::7"}), "fd00::7 IPv6 SingleStack"),
            (json!({"clusterIP": "None", "selector": {"a": "b"}}), "None IPv4 SingleStack"),
            (json!({"clusterIP": "None"}), "None IPv4,IPv6 RequireDualStack"),
            (json!({"clusterIP": "None", "ipFamilies": ["IPv6"]}), "None IPv6,IPv4 RequireDualStack"),
            (json!({"clusterIP": "None", "ipFamilyPolicy": "SingleStack"}), "None IPv4 SingleStack"),
            (
                json!({"clusterIPs": ["10.0.0.7", "fd00::7"], "ipFamilyPolicy": "RequireDualStack"}),
                "10.0.0.7,fd00::7 IPv4,IPv6 RequireDualStack",
            ),
        ] {
            let mut tree = service(spec.clone());
            kind.default(&mut tree);
            kind.prepare_create(&mut tree);
            assert_eq!(shown(&tree), expected, "{spec}");
            kind.check_create(&tree).unwrap();
        }
    }

    #[test]
    fn the_second_family_comes_and_goes_and_the_first_one_stays() {
        let kinds = Kinds::built_in();
        let kind = kinds.by_group_resource("services").unwrap();
        let one = json!({"clusterIP": "10.0.0.7"});
        let two = json!({"clusterIPs": ["10.0.0.7", "fd00::7"], "ipFamilyPolicy": "RequireDualStack"});
        let headless = json!({"clusterIP": "None", "selector": {"a": "b"}});
        for (old, change, expected) in [
            (&one, json!({"ipFamilyPolicy": "PreferDualStack"}), "10.0.0.7 IPv4 PreferDualStack"),
            (
                &one,
                json!({"ipFamilyPolicy": "RequireDualStack", "ipFamilies": ["IPv4", "IPv6"]}),
                "10.0.0.7 IPv4,IPv6 RequireDualStack",
            ),
            (
                &one,
                json!({"ipFamilies": ["IPv4", "IPv6"]}),
                "spec.ipFamilyPolicy: must be 'RequireDualStack' or 'PreferDualStack' when multiple IP families are specified",
            ),
            (
                &one,
                json!({"ipFamilies": ["IPv6"]}),
                "spec.clusterIPs[0]: expected an IPv6 value as indicated by `ipFamilies[0]`; spec.ipFamilies[0]: may not change once set",
            ),
            (&one, json!({"clusterIP": "10.0.0.8"}), "spec.clusterIPs[0]: may not change once set"),
            // A client that was made before there were two.
            (
                &two,
                json!({"clusterIPs": null, "ipFamilies": null, "ipFamilyPolicy": null}),
                "10.0.0.7,fd00::7 IPv4,IPv6 RequireDualStack",
            ),
            (&two, json!({"ipFamilyPolicy": "SingleStack"}), "10.0.0.7 IPv4 SingleStack"),
            (
                &two,
                json!({"clusterIPs": ["10.0.0.7"]}),
                "spec.ipFamilyPolicy: must be 'SingleStack' to release the secondary cluster IP",
            ),
            (&two, json!({"clusterIPs": ["10.0.0.7", "fd00::8"]}), "spec.clusterIPs[1]: may not change once set"),
            (&headless, json!({"ipFamilies": ["IPv6"]}), "None IPv6 SingleStack"),
            (&two, json!({"type": "ExternalName", "externalName": "a.example"}), "  "),
        ] {
            let mut old = service(old.clone());
            kind.default(&mut old);
            kind.prepare_create(&mut old);
            let mut new = patch::merge(&old, &json!({"spec": change}));
            kind.default(&mut new);
            kind.prepare_update(&mut new, &old);
            let found = match kind.check_update(&new, &old) {
                Ok(()) => shown(&new),
                Err(error) => {
                    let causes = error.details.unwrap().causes.into_iter();
                    let words = causes.map(|cause| {
                        let (_, why) = cause.message.rsplit_once("]: ").or(cause.message.rsplit_once("\": ")).unwrap();
                        format!("{}: {why}", cause.field)
                    });
                    words.collect::<Vec<_>>().join("; ")
                }
            };
            assert_eq!(found, expected, "{change}");
        }
    }

    #[test]
    fn a_service_that_was_stored_before_there_was_ipv6_has_the_family_of_its_address() {
        let kinds = Kinds::built_in();
        let kind = kinds.by_group_resource("services").unwrap();
        let old = service(json!({
            "type": "ClusterIP", "clusterIP": "10.43.0.7", "clusterIPs": ["10.43.0.7"], "ipFamilies": ["IPv6"],
            "ipFamilyPolicy": "SingleStack",
        }));
        let mut new = patch::merge(&old, &json!({"spec": {"selector": {"app": "web"}}}));
        kind.default(&mut new);
        kind.prepare_update(&mut new, &old);
        kind.check_update(&new, &old).unwrap();
        assert_eq!(shown(&new), "10.43.0.7 IPv4 SingleStack");
    }
}
