//! Corrects EndpointSlices with what nodes know about their own Pods.
//!
//! A slice is the control plane's last word. It is wrong when the control plane has given up on a working node, and
//! it stops changing when the uplink fails.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

use dhow_api::{Tree, meta};
use serde::{Deserialize, Serialize};

/// A node's Pods by address. Nodes exchange it as JSON.
pub type View = BTreeMap<IpAddr, PodReadiness>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodReadiness {
    #[serde(rename = "ns")]
    pub namespace: String,
    pub ready: bool,
}

/// Sets the conditions of each endpoint as its own node sees them. It never adds an endpoint or revives a terminating one.
///
/// `may_withdraw` tells whether a ready endpoint may be marked as not ready.
pub fn correct<'a, 'v>(
    slice: &'a Tree,
    view_of: impl Fn(&str) -> Option<&'v View>,
    may_withdraw: impl Fn() -> bool,
) -> Cow<'a, Tree> {
    let mut result = Cow::Borrowed(slice);
    for (at, endpoint) in meta::list(slice, "endpoints").iter().enumerate() {
        let node = meta::text(endpoint, "nodeName");
        let conditions = &endpoint["conditions"];
        let address = || endpoint["addresses"][0].as_str()?.parse::<IpAddr>().ok();
        if let Some(pod) = view_of(node).and_then(|view| view.get(&address()?))
            && pod.ready != conditions["ready"].as_bool().unwrap_or(true)
            && !meta::truth(conditions, "terminating")
            // The address in an outdated slice may now belong to a Pod of another namespace.
            && pod.namespace == meta::namespace(slice)
            && (pod.ready || may_withdraw())
        {
            result.to_mut()["endpoints"][at]["conditions"] =
                serde_json::json!({"ready": pod.ready, "serving": pod.ready});
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_node_decides_only_about_its_own_endpoints() {
        let view = r#"{"10.64.0.2": {"ns": "ns", "ready": true}, "10.64.0.4": {"ns": "ns", "ready": false}}"#;
        let view: View = serde_json::from_str(view).unwrap();
        for (address, node, namespace, conditions, may_withdraw, expected) in [
            ("10.64.0.2", "n", "ns", json!({"ready": false}), false, true),
            ("10.64.0.3", "n", "ns", json!({"ready": false}), true, false),
            ("10.64.0.2", "other", "ns", json!({"ready": false}), true, false),
            ("10.64.0.2", "n", "other", json!({"ready": false}), true, false),
            ("10.64.0.2", "n", "ns", json!({"ready": false, "terminating": true}), true, false),
            ("10.64.0.3", "n", "ns", json!({"ready": true}), true, true),
            ("10.64.0.4", "n", "ns", json!({"ready": true}), true, false),
            ("10.64.0.4", "n", "ns", json!({"ready": true}), false, true),
        ] {
            let endpoint = json!({"addresses": [address], "nodeName": node, "conditions": conditions});
            let slice = json!({"metadata": {"namespace": namespace}, "endpoints": [endpoint]});
            let corrected = correct(&slice, |node| (node == "n").then_some(&view), || may_withdraw);
            assert_eq!(corrected["endpoints"][0]["conditions"]["ready"], expected, "{slice}");
        }
    }
}
