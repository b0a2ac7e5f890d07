//! The cluster's address ranges. They are recorded in the state, so that a start without the flags, or from a backup,
//! keeps them. The Service range cannot change, and the Pod ranges can only grow.

use crate::error::ServerError;
use crate::membership::admit::ClusterSettings;
use crate::store::CLUSTERS;
use dhow_gate::write::ServiceRanges;
use dhow_net_types::{Cidr, PodRanges};
use dhow_state::{Expect, Key, Object, Op, State};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::net::IpAddr;
use std::sync::Arc;

const DEFAULT_SERVICES: &str = "10.43.0.0/16,fd64:686f:7700:2::/112";
const DEFAULT_PODS: &str = "10.64.0.0/10,fd64:686f:7700:1::/96";

/// Loopback, link-local and multicast addresses.
const RESERVED: &str = "127.0.0.0/8,169.254.0.0/16,224.0.0.0/3,::1/128,fe80::/10,ff00::/8";

fn cidrs(text: &str) -> impl Iterator<Item = Cidr> {
    text.split(',').filter_map(|range| range.trim().parse().ok())
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Ranges {
    pub(crate) service_cidr: String,
    pub(crate) cluster_cidr: String,
}

/// The values of `--service-cidr` and `--cluster-cidr`.
#[derive(Clone, Copy)]
pub(crate) struct Wanted<'a> {
    pub(crate) services: Option<&'a str>,
    pub(crate) pods: Option<&'a str>,
    /// The control node's own address, which a new range must not contain.
    pub(crate) address: IpAddr,
}

impl Default for Ranges {
    fn default() -> Self {
        Self { service_cidr: DEFAULT_SERVICES.to_owned(), cluster_cidr: DEFAULT_PODS.to_owned() }
    }
}

impl Ranges {
    fn key() -> Key {
        Key::new(CLUSTERS, "", "ranges")
    }

    /// The ranges of an existing cluster. One without a record has the defaults.
    pub(crate) fn stored(state: &State) -> Option<Ranges> {
        let recorded = state.get(&Ranges::key()).and_then(|record| serde_json::from_value(record.part("spec")).ok());
        recorded.or_else(|| (state.count("namespaces", None) > 0).then(Ranges::default))
    }

    /// The ranges of the cluster in a backup.
    pub(crate) fn among(objects: &[Arc<Object>]) -> Ranges {
        let key = Ranges::key();
        let record = objects.iter().find(|object| object.key == key);
        record.and_then(|record| serde_json::from_value(record.part("spec")).ok()).unwrap_or_default()
    }

    /// The write that records these ranges, if the cluster is new or they are wider than the recorded ones.
    pub(crate) fn record(&self, state: &State) -> Option<Op> {
        let is_needed = match Ranges::stored(state) {
            Some(stored) => stored != *self && self.check_covers(&stored).is_ok(),
            None => *self != Ranges::default(),
        };
        let value = json!({"metadata": {"name": "ranges"}, "spec": self}).to_string().into();
        is_needed.then(|| Op::Put { key: Ranges::key(), value, expect: Expect::Any, expires: None })
    }

    /// The ranges to run with.
    pub(crate) fn resolve(stored: Option<&Ranges>, wanted: Wanted<'_>) -> Result<Ranges, ServerError> {
        let base = stored.cloned().unwrap_or_default();
        // A range cannot be taken back once it is recorded.
        let is_new = |range: &Cidr| cidrs(&base.service_cidr).chain(cidrs(&base.cluster_cidr)).all(|old| old != *range);
        for range in wanted.services.into_iter().chain(wanted.pods).flat_map(cidrs).filter(is_new) {
            if range.contains(wanted.address) || cidrs(RESERVED).any(|reserved| reserved.overlaps(range)) {
                return Err(ServerError::Refused(format!(
                    "the range {range} contains this control node's address, or loopback, link-local or multicast \
                     addresses: choose an unused private range"
                )));
            }
        }
        // Admission compares only IPv4, so a member whose flag names just that range gets the cluster's IPv6 range.
        let is_recorded = |text: &str| stored.is_some() && base.service_cidr.split(',').next() == Some(text.trim());
        let services = wanted.services.filter(|text| !is_recorded(text));
        let service_cidr = services.map_or(base.service_cidr, str::to_owned);
        let ranges = Ranges { service_cidr, cluster_cidr: wanted.pods.map_or(base.cluster_cidr, str::to_owned) };
        let services = ranges.services()?;
        let pods = ranges.pods()?;
        for service in services.cidrs().iter().filter_map(|text| text.parse::<Cidr>().ok()) {
            if let Some(pod) = pods.all().find(|pod| pod.overlaps(service)) {
                return Err(ServerError::Refused(format!("the Pod range {pod} overlaps the Service range {service}")));
            }
        }
        stored.map(|stored| ranges.check_covers(stored)).transpose()?;
        Ok(ranges)
    }

    pub(crate) fn check_covers(&self, stored: &Ranges) -> Result<(), ServerError> {
        if !cidrs(&stored.service_cidr).all(|old| cidrs(&self.service_cidr).any(|new| new == old)) {
            let why = format!(
                "the cluster's Service range is {} and cannot change: omit --service-cidr",
                stored.service_cidr
            );
            return Err(ServerError::Refused(why));
        }
        let new = self.pods()?;
        let old = stored.pods()?;
        if !old.ipv4.iter().all(|old| new.ipv4.iter().any(|new| new.covers(*old)))
            || old.ipv6.is_some_and(|old| new.ipv6 != Some(old))
        {
            let why = format!(
                "the cluster's Pod ranges are {old} and can only grow: keep them in --cluster-cidr, or omit it"
            );
            return Err(ServerError::Refused(why));
        }
        Ok(())
    }

    pub(crate) fn services(&self) -> Result<ServiceRanges, ServerError> {
        let services = ServiceRanges::parse(&self.service_cidr);
        Ok(services
            .ok_or_else(|| ServerError::ServiceCidr(self.service_cidr.clone()))?
            .with_pod_ranges(&self.cluster_cidr))
    }

    fn pods(&self) -> Result<PodRanges, ServerError> {
        self.cluster_cidr.parse().map_err(|why| ServerError::ClusterCidr { text: self.cluster_cidr.clone(), why })
    }

    /// The options that a joining member needs, because it cannot read the record yet.
    pub(crate) fn options(&self) -> Vec<String> {
        [("service", &self.service_cidr, DEFAULT_SERVICES), ("cluster", &self.cluster_cidr, DEFAULT_PODS)]
            .into_iter()
            .filter(|(_, ranges, default)| ranges != default)
            .map(|(what, ranges, _)| format!("--{what}-cidr {}", ranges.replace(' ', "")))
            .collect()
    }

    /// The settings that a joining member must share. The IPv6 ranges may differ, and earlier releases know none.
    pub(crate) fn settings(&self) -> ClusterSettings {
        let ipv4 = |ranges: &str| {
            ranges.split(',').map(str::trim).filter(|range| !range.contains(':')).collect::<Vec<_>>().join(",")
        };
        let version = env!("CARGO_PKG_VERSION").to_owned();
        ClusterSettings { service_cidr: ipv4(&self.service_cidr), cluster_cidr: ipv4(&self.cluster_cidr), version }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ranges_of_a_cluster_stay_or_grow() {
        let stored = Ranges { service_cidr: "172.20.0.0/16".to_owned(), cluster_cidr: "172.24.0.0/14".to_owned() };
        let address = IpAddr::from([192, 168, 1, 2]);
        for (is_new, services, pods, want) in [
            (true, None, None, DEFAULT_PODS),
            (true, None, Some("10.0.0.0/8"), "the Pod range 10.0.0.0/8 overlaps the Service range 10.43.0.0/16"),
            (true, None, Some("x"), "invalid Pod CIDR `x`"),
            (true, None, Some("192.168.0.0/16"), "the range 192.168.0.0/16 contains this control node's address"),
            (true, Some("127.0.0.0/16"), None, "the range 127.0.0.0/16 contains"),
            (false, None, None, "172.24.0.0/14"),
            (false, None, Some("172.24.0.0/13"), "172.24.0.0/13"),
            (false, None, Some("172.24.0.0/14,10.0.0.0/8"), "172.24.0.0/14,10.0.0.0/8"),
            (false, None, Some("172.24.0.0/15"), "the cluster's Pod ranges are 172.24.0.0/14 and can only grow"),
            (false, Some("172.21.0.0/16"), None, "the cluster's Service range is 172.20.0.0/16 and cannot change"),
        ] {
            let found = Ranges::resolve((!is_new).then_some(&stored), Wanted { services, pods, address });
            let found = found.map_or_else(|error| error.to_string(), |ranges| ranges.cluster_cidr);
            assert!(found.starts_with(want), "{services:?} {pods:?}: {found}");
        }
        for (services, want) in [("10.43.0.0/16,fd99::/112", None), ("10.43.0.0/16", Some(Ranges::default()))] {
            let wanted = Wanted { services: Some(services), pods: None, address };
            assert_eq!(Ranges::resolve(Some(&Ranges::default()), wanted).ok(), want, "{services}");
        }
    }
}
