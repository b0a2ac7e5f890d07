//! Selects the endpoints of a Service that this node's clients use, as kube-proxy does.
//!
//! Ready endpoints are preferred. If there are none, terminating endpoints that are still serving are used; this is
//! decided separately for cluster-wide and node-local traffic. Topology hints apply only if every ready endpoint has
//! them and at least one matches this node or its zone.

use crate::backends::Reach;
use crate::update::{Hints, SliceEndpoint};
use dhow_types::NodeName;

/// The place whose clients choose.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Locality<'a> {
    pub(crate) node: &'a NodeName,
    pub(crate) zone: Option<&'a str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Preference {
    Nothing,
    Node,
    Zone,
}

impl Locality<'_> {
    /// Whose connections each endpoint gets here.
    pub(crate) fn reach(&self, endpoints: &[&SliceEndpoint]) -> Vec<Reach> {
        let is_local = |endpoint: &SliceEndpoint| endpoint.node.as_deref() == Some(self.node);
        let is_ending = |endpoint: &SliceEndpoint| !endpoint.ready && endpoint.serving && endpoint.terminating;
        let preference = self.preference(endpoints);
        let any_ready = endpoints.iter().any(|endpoint| endpoint.ready);
        let any_local_ready = endpoints.iter().any(|endpoint| endpoint.ready && is_local(endpoint));
        let reach = |endpoint: &&SliceEndpoint| Reach {
            cluster: if any_ready { endpoint.ready && self.suits(endpoint, preference) } else { is_ending(endpoint) },
            local: is_local(endpoint) && if any_local_ready { endpoint.ready } else { is_ending(endpoint) },
        };
        endpoints.iter().map(reach).collect()
    }

    fn preference(&self, endpoints: &[&SliceEndpoint]) -> Preference {
        let ready = || endpoints.iter().filter(|endpoint| endpoint.ready);
        for (preference, is_hinted) in [
            (Preference::Node, (|hints| !hints.nodes.is_empty()) as fn(&Hints) -> bool),
            (Preference::Zone, |hints| !hints.zones.is_empty()),
        ] {
            if ready().all(|endpoint| endpoint.hints.as_deref().is_some_and(is_hinted))
                && ready().any(|endpoint| self.suits(endpoint, preference))
            {
                return preference;
            }
        }
        Preference::Nothing
    }

    fn suits(&self, endpoint: &SliceEndpoint, preference: Preference) -> bool {
        let is_hinted = |is_for_here: &dyn Fn(&Hints) -> bool| endpoint.hints.as_deref().is_some_and(is_for_here);
        match preference {
            Preference::Nothing => true,
            Preference::Node => is_hinted(&|hints| hints.nodes.contains(self.node)),
            Preference::Zone => is_hinted(&|hints| hints.zones.iter().any(|zone| Some(zone.as_str()) == self.zone)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::update::Addresses;

    /// `ready n1`, `ending n2 node=n1 zone=a`: what an endpoint is, where it runs, and its hints.
    fn endpoint(text: &str) -> SliceEndpoint {
        let mut words = text.split(' ');
        let state = words.next().unwrap();
        let node = words.next().unwrap();
        let hints = |key: &str| {
            let all = text.split(' ').filter_map(|word| word.strip_prefix(key)?.strip_prefix('='));
            all.map(str::to_owned).collect::<Vec<_>>()
        };
        SliceEndpoint {
            addresses: Addresses::from_iter([]),
            ready: state == "ready",
            serving: state != "down",
            terminating: state == "ending",
            node: Some(Box::new(NodeName::new(node))),
            hostname: None,
            hints: Some(Box::new(Hints {
                nodes: hints("node").into_iter().map(NodeName::new).collect(),
                zones: hints("zone"),
            })),
        }
    }

    #[test]
    fn endpoints_are_chosen_as_kube_proxy_does() {
        // Per endpoint: `c` for the whole cluster's clients, `l` for those of this node, which is n1 in zone a.
        for (endpoints, expected) in [
            (&["ready n1", "ready n2", "down n1", "ending n1"][..], "cl c - -"),
            (&["down n1", "ending n2", "ending n1"], "- c cl"),
            (&["ready n2", "ending n1"], "c l"),
            (&["ready n1 zone=a", "ready n2 zone=b", "ready n3 zone=a"], "cl - c"),
            (&["ready n1 zone=b", "ready n2 zone=b"], "cl c"),
            (&["ready n1 zone=a", "ready n2"], "cl c"),
            (&["ready n2 zone=a", "ready n3 zone=b", "ending n1"], "c - l"),
            (&["ready n1 zone=a node=n1", "ready n2 zone=a node=n2"], "cl -"),
            (&["ready n2 zone=a node=n2", "ready n3 zone=b node=n3"], "c -"),
            (&["ready n1 node=n1", "ready n2 zone=a"], "cl c"),
            (&[], ""),
        ] {
            let all: Vec<SliceEndpoint> = endpoints.iter().map(|text| endpoint(text)).collect();
            let here = Locality { node: &NodeName::new("n1"), zone: Some("a") };
            let shown = here.reach(&all.iter().collect::<Vec<_>>()).into_iter().map(|reach| {
                match (reach.cluster, reach.local) {
                    (true, true) => "cl",
                    (true, false) => "c",
                    (false, true) => "l",
                    (false, false) => "-",
                }
            });
            assert_eq!(shown.collect::<Vec<_>>().join(" "), expected, "{endpoints:?}");
        }
    }
}
