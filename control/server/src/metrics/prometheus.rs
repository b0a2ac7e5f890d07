//! The Prometheus metrics of a control node.

use crate::access::Access;
use crate::membership::{Membership, status};
use crate::metrics::Metrics;
use crate::protocol::response::{self, ApiResponse};
use dhow_api::meta;
use dhow_api::status::ApiError;
use dhow_gate::aggregation::API_SERVICES;
use dhow_metrics::{Labels, Page, plain};
use dhow_spans::Tracer;
use dhow_store::Status;
use dhow_types::Time;

/// GET `/metrics`, in the text format that every scraper reads.
pub(crate) async fn page(
    membership: &Membership,
    access: &Access,
    metrics: &Metrics,
    spans: &Tracer,
) -> Result<ApiResponse, ApiError> {
    let status = membership.store.replica.status().await.map_err(|error| ApiError::unavailable(error.to_string()))?;
    let mut page = Page { has_integers: true, ..Page::default() };
    consensus(&mut page, membership, &status);
    store(&mut page, membership, &status);
    backups_and_certificates(&mut page, membership);
    traffic(&mut page, metrics, spans);
    metrics.requests.add_to(&mut page);
    access.fairness.add_to(&mut page);
    dhow_metrics::process::add_to(&mut page);
    let text = page.text().map_err(|error| ApiError::internal(error.to_string()))?;
    Ok(response::text(200, dhow_metrics::plain_text(&text)))
}

fn one(value: u64) -> Vec<(Labels, f64)> {
    plain(Some(value as f64))
}

fn labeled(name: &'static str, label: &str, value: f64) -> (Labels, f64) {
    (vec![(name, label.to_owned())], value)
}

fn consensus(page: &mut Page, membership: &Membership, status: &Status) {
    let store = &membership.store;
    let others = membership.others();
    page.gauge("dhow_consensus_term", "Current consensus term", one(status.term));
    page.gauge("dhow_consensus_leader", "Whether this control node is the leader", one(store.is_leader().into()));
    page.gauge(
        "dhow_consensus_has_leader",
        "Whether this control node knows a leader",
        one(status.leader.is_some().into()),
    );
    page.gauge("dhow_consensus_members", "Number of control nodes in the cluster", one(others.len() as u64 + 1));
    let name_of = |id: u64| others.iter().find(|member| member.id == id).map(|member| member.name.as_str());
    let mut up = Vec::new();
    let mut lags = Vec::new();
    for (name, progress) in status.progress.iter().filter_map(|progress| Some((name_of(progress.member)?, progress))) {
        up.push(labeled("member", name, u8::from(progress.active).into()));
        lags.extend(status::lag_of(progress, status).map(|lag| labeled("member", name, lag as f64)));
    }
    page.gauge("dhow_consensus_member_up", "Whether a member responds to this leader", up);
    page.gauge("dhow_consensus_member_lag_entries", "Log entries that a member lacks, as this leader sees it", lags);
    let offsets = store.clock.offsets().into_iter();
    let offsets = offsets.filter_map(|(id, ms)| Some(labeled("member", name_of(id)?, ms as f64 / 1000.0)));
    page.gauge(
        "dhow_clock_offset_seconds",
        "How far this control node's clock is ahead of a member's",
        offsets.collect(),
    );
    let problems = status::problems(membership, Some(status)).len() as u64;
    page.gauge("dhow_control_node_problems", "Problems of this control node that `dhow status` lists", one(problems));
}

fn store(page: &mut Page, membership: &Membership, status: &Status) {
    page.gauge("dhow_store_revision", "Revision of the state", one(status.revision.0));
    page.gauge("dhow_store_database_bytes", "Size of the object database", one(status.database_bytes));
    page.gauge("dhow_store_log_bytes", "Size of the write-ahead log", one(status.log_bytes));
    page.gauge("dhow_store_available_bytes", "Free space on the store's file system", one(status.disk.free_bytes));
    let syncs = vec![(Labels::new(), status.disk.syncs.clone())];
    page.histogram("dhow_store_sync_duration_seconds", "Time to write and sync the log", syncs);
    let state = membership.store.replica.state();
    page.gauge("dhow_store_object_bytes", "Size of the stored objects", one(state.bytes() as u64));
    page.gauge("dhow_store_object_limit_bytes", "Limit of that size", one(membership.store.bytes_max as u64));
    let resources = state.kinds().stored().iter().map(|kind| kind.resource());
    let objects = resources.map(|resource| labeled("resource", &resource, state.count(&resource, None) as f64));
    page.gauge("dhow_store_objects", "Stored objects", objects.collect());
    let services = state.list(API_SERVICES, None).map(|service| {
        let status = service.part("status");
        let is_down =
            meta::list(&status, "conditions").iter().any(|one| one["type"] == "Available" && one["status"] != "True");
        labeled("name", &service.key.name, u8::from(is_down).into())
    });
    page.gauge("aggregator_unavailable_apiservice", "Whether an APIService is unavailable", services.collect());
}

fn backups_and_certificates(page: &mut Page, membership: &Membership) {
    let seconds = |time: Time| (time.as_ms() / 1000) as f64;
    let backups = (membership.backups)();
    let times = backups.targets.iter().map(|(target, time)| labeled("target", target, time.map_or(0.0, seconds)));
    page.gauge(
        "dhow_backup_last_success_timestamp_seconds",
        "Time of the latest automatic backup, or 0",
        times.collect(),
    );
    let every = plain(backups.every.map(|every| every.as_secs_f64()));
    page.gauge("dhow_backup_interval_seconds", "Time between automatic backups", every);
    let ca = membership.certs.ca();
    let own = membership.certs.identity();
    let ends = [("ca", &ca.record.ca_cert), ("server", &own.cert_pem)].into_iter().filter_map(|(name, pem)| {
        Some(labeled("certificate", name, seconds(dhow_pki::certificate_info_pem(pem).ok()?.not_after)))
    });
    page.gauge("dhow_certificate_expiration_timestamp_seconds", "Time at which a certificate expires", ends.collect());
}

/// These are gauges, although most only grow: the name of a counter would get a suffix.
fn traffic(page: &mut Page, metrics: &Metrics, spans: &Tracer) {
    page.gauge("dhow_api_watches", "Open watches", one(metrics.store.health.watches() as u64));
    let relayed = metrics.streams.nodes.relayed();
    page.gauge("dhow_relay_nodes", "Nodes connected to this control node", one(relayed.nodes));
    let help = "Packets relayed between nodes that cannot reach each other directly";
    page.gauge("dhow_relay_packets", help, one(relayed.relayed_packets));
    page.gauge("dhow_relay_bytes", "Bytes of relayed packets", one(relayed.relayed_bytes));
    let help = "Relayed packets dropped because the receiving node was too slow";
    page.gauge("dhow_relay_dropped_packets", help, one(relayed.dropped_packets));
    if let Some(spans) = spans.counts() {
        page.gauge("dhow_trace_spans_exported", "Spans accepted by the collector", one(spans.exported));
        let help = "Spans dropped because the queue was full or the collector did not accept them";
        page.gauge("dhow_trace_spans_dropped", help, one(spans.dropped));
    }
}
