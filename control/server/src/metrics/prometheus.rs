//! The Prometheus metrics of a control node.

use crate::membership::Membership;
use crate::protocol::response::{self, ApiResponse};
use crate::streams::nodes::Nodes;
use dhow_api::status::ApiError;
use dhow_spans::Tracer;
use prometheus_client::encoding::text;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// By what the values of a family are told apart.
type Labels = [(&'static str, String); 1];

/// GET `/metrics`, in the text format that every scraper reads.
pub(crate) fn page(membership: &Membership, nodes: &Nodes, spans: &Tracer) -> Result<ApiResponse, ApiError> {
    let (role, state) = (*membership.store.role.borrow(), membership.store.replica.state());
    let mut registry = Registry::default();
    // Gauges also where a value only grows: the names of counters would get an ending.
    let mut gauge = |name: &str, help: &str, value: u64| {
        let gauge = Gauge::<i64>::default();
        gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        registry.register(name, help, gauge);
    };
    gauge("dhow_consensus_term", "Current consensus term", role.term);
    gauge("dhow_consensus_leader", "Whether this control node is the leader", u64::from(membership.store.is_leader()));
    gauge("dhow_consensus_members", "Number of control nodes in the cluster", membership.members.borrow().len() as u64);
    gauge("dhow_store_revision", "Revision of the state", state.revision().0);
    let relayed = nodes.relayed();
    gauge("dhow_relay_nodes", "Nodes connected to this control node", relayed.nodes);
    gauge(
        "dhow_relay_packets",
        "Packets relayed between nodes that cannot reach each other directly",
        relayed.relayed_packets,
    );
    gauge("dhow_relay_bytes", "Bytes of relayed packets", relayed.relayed_bytes);
    gauge(
        "dhow_relay_dropped_packets",
        "Relayed packets dropped because the receiving node was too slow",
        relayed.dropped_packets,
    );
    if let Some(spans) = spans.counts() {
        gauge("dhow_trace_spans_exported", "Spans accepted by the collector", spans.exported);
        gauge(
            "dhow_trace_spans_dropped",
            "Spans dropped because the queue was full or the collector did not accept them",
            spans.dropped,
        );
    }
    let objects = Family::<Labels, Gauge>::default();
    for kind in state.kinds().stored() {
        let resource = kind.resource();
        let count = i64::try_from(state.count(&resource, None)).unwrap_or(i64::MAX);
        objects.get_or_create(&[("resource", resource)]).set(count);
    }
    drop(state);
    registry.register("dhow_store_objects", "Stored objects", objects);
    let mut page = String::new();
    text::encode(&mut page, &registry).map_err(|error| ApiError::internal(error.to_string()))?;
    // The end is marked in another format alone.
    Ok(response::text(200, page.trim_end_matches("# EOF\n").to_owned()))
}
