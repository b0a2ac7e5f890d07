//! ServiceCIDR: a range of addresses for services.

use ipnet::IpNet;

use super::{Column, Kind, Rules, Subresource, common, plain};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta};

const CIDRS: &str = "spec.cidrs";

/// ServiceCIDR.
pub(super) static SERVICE_CIDR: Kind = Kind::BuiltIn(&Rules {
    group: "networking.k8s.io",
    kind: "ServiceCIDR",
    plural: "servicecidrs",
    namespaced: false,
    schema: "io.k8s.api.networking.v1.ServiceCIDR",
    subresources: &[Subresource::Status],
    prepare_create: |tree| drop(meta::remove(tree, "status")),
    prepare_update: |new, old| common::restore(new, old, "status"),
    validate: validate_ranges,
    validate_update: |new, old, faults| {
        let new = meta::list(new, CIDRS);
        let old = meta::list(old, CIDRS);
        let path = Path::root(CIDRS);
        // A range of the other family may come later.
        if new.len() != old.len() && (new.len(), old.len()) != (2, 1) {
            faults.push(Fault::invalid(path, new.to_vec(), "field is immutable"));
            return;
        }
        for (i, (new, _)) in new.iter().zip(old).enumerate().filter(|(_, (new, old))| new != old) {
            faults.push(Fault::invalid(path.index(i), new.clone(), "field is immutable"));
        }
    },
    columns: &[Column::name(), Column::new("CIDRs", "The CIDRs, at most one per IP family."), Column::age()],
    cells: |tree, now| {
        let ranges: Vec<&str> = meta::strings(tree, CIDRS).collect();
        vec![meta::name(tree).into(), ranges.join(",").into(), crate::table::age(tree, now)]
    },
    ..plain()
});

fn validate_ranges(tree: &Tree, faults: &mut Faults) {
    let path = Path::root(CIDRS);
    let ranges = meta::list(tree, CIDRS);
    match ranges.len() {
        0 => faults.push(Fault::required(path, "at least one CIDR required")),
        1 | 2 => {
            let texts = ranges.iter().map(|range| range.as_str().unwrap_or_default()).enumerate();
            let found: Vec<IpNet> = texts.filter_map(|(i, text)| common::cidr(&path.index(i), text, faults)).collect();
            if let [IpNet::V4(_), IpNet::V4(_)] | [IpNet::V6(_), IpNet::V6(_)] = found[..] {
                let words = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64";
                faults.push(Fault::invalid(path, ranges.to_vec(), words));
            }
        }
        _ => faults.push(Fault::invalid(path, ranges.to_vec(), "may only hold up to 2 values")),
    }
}
