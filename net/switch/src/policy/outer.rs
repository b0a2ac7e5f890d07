//! Address ranges that the administrator has closed to Pods, and their exception: the addresses of outer Services.

use dhow_mesh::Cidr;
use dhow_types::Time;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// How long an address stays open after its last lookup. The outer cluster may give it to another Service.
const OPEN_MS: u64 = 3_600_000;
/// Maximum names that are remembered. Beyond it the oldest is closed until its next lookup.
const NAMES_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct DeniedRanges {
    pub(crate) ranges: Vec<Cidr>,
    /// The latest answer for each name of an outer Service.
    answers: BTreeMap<String, (Time, Vec<IpAddr>)>,
}

impl DeniedRanges {
    pub(crate) fn denies(&self, ip: IpAddr, now: Time) -> bool {
        let ip = ip.to_canonical();
        self.ranges.iter().any(|range| range.contains(ip))
            && !self.answers.values().any(|(at, ips)| ips.contains(&ip) && now.ms_since(*at) < OPEN_MS)
    }

    /// Opens the addresses of a name in place of its earlier ones.
    pub(crate) fn open(&mut self, name: String, ips: Vec<IpAddr>, now: Time) {
        if self.answers.len() >= NAMES_MAX
            && !self.answers.contains_key(&name)
            && let Some(oldest) = self.answers.iter().min_by_key(|(_, (at, _))| *at).map(|(name, _)| name.clone())
        {
            self.answers.remove(&oldest);
        }
        self.answers.insert(name, (now, ips));
    }

    /// Closes the addresses of the names that are no longer listed.
    pub(crate) fn retain(&mut self, is_listed: impl Fn(&str) -> bool) {
        self.answers.retain(|name, _| is_listed(name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::switch::{Config, Switch};
    use dhow_mesh::Update;
    use dhow_types::NodeName;

    #[tokio::test]
    async fn denied_ranges_leave_the_api_and_listed_services_open() {
        let switch = Switch::new(Config::new(NodeName::new("n1"), [192, 0, 2, 1].into()));
        let open = || [2, 3, 4].map(|last| switch.check_egress(([192, 0, 2, last], 443).into()).is_ok());
        switch.deny_egress(vec!["192.0.2.0/24".parse().unwrap()]);
        switch.allow_egress(([192, 0, 2, 2], 443).into());
        switch.apply(Update::OuterServices("db.shop".parse().unwrap()));
        switch.accept_answer("db.shop.svc.cluster.local.", vec![[192, 0, 2, 3].into()]);
        switch.accept_answer("tenant.example.", vec![[192, 0, 2, 4].into()]);
        assert_eq!(open(), [true, true, false]);
        switch.apply(Update::OuterServices("".parse().unwrap()));
        assert_eq!(open(), [true, false, false]);
    }

    #[test]
    fn only_the_latest_answer_is_open_and_only_for_an_hour() {
        let mut denied = DeniedRanges { ranges: vec!["192.0.2.0/24".parse().unwrap()], ..DeniedRanges::default() };
        for last in [1, 2] {
            denied.open("db".to_owned(), vec![[192, 0, 2, last].into()], Time::from_secs(0));
        }
        for (ip, seconds, expected) in [
            ("192.0.2.1", 0, true),
            ("::ffff:192.0.2.1", 0, true),
            ("192.0.2.2", 3599, false),
            ("192.0.2.2", 3600, true),
            ("198.51.100.1", 0, false),
        ] {
            assert_eq!(denied.denies(ip.parse().unwrap(), Time::from_secs(seconds)), expected, "{ip} {seconds}");
        }
        (0..NAMES_MAX).for_each(|name| denied.open(name.to_string(), Vec::new(), Time::from_secs(1)));
        assert!(denied.denies([192, 0, 2, 2].into(), Time::from_secs(1)));
    }
}
