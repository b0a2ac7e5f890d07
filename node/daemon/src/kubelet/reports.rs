//! Answers requests for statistics and metrics. The unauthenticated metrics address can reach only this state.

use std::sync::Arc;

use dhow_spans::Tracer;
use dhow_switch::Switch;
use dhow_types::NodeName;
use http::{Response, StatusCode, header};
use tokio::sync::watch;

use super::{Body, Refusal, metrics, typed};
use crate::layout::Layout;
use crate::logs::Logs;
use crate::network::paths::Paths;
use crate::sandbox::usage::{self, UsageMeters};
use crate::status::counters::{self, Counters};

/// The sources of the node's statistics and metrics.
pub(crate) struct Reports {
    /// Held while a report on all Pods is made, which takes hundreds of megabytes on a full node. Others wait.
    pub(crate) turn: Arc<tokio::sync::Mutex<()>>,
    pub(crate) paths: watch::Receiver<Paths>,
    pub(crate) spans: Tracer,
    #[cfg(feature = "replication")]
    pub(crate) replication: Arc<crate::storage::replication::Statuses>,
    pub(crate) meters: Arc<UsageMeters>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) switch: Switch,
    pub(crate) logs: Arc<Logs>,
    pub(crate) layout: Layout,
    pub(crate) node: NodeName,
}

/// Makes a report on all Pods on a blocking thread, because that of a full node takes seconds.
pub(super) async fn report(
    reports: Arc<Reports>,
    make: impl FnOnce(&Reports) -> Result<Response<Body>, Refusal> + Send + 'static,
) -> Result<Response<Body>, Refusal> {
    let turn = reports.turn.clone().lock_owned().await;
    let made = dhow_tasks::spawn_blocking(move || {
        let _turn = turn;
        make(&reports)
    });
    made.await.map_err(|err| Refusal(StatusCode::INTERNAL_SERVER_ERROR, err.to_string()))?
}

/// Returns the traffic families of `/metrics`. They need no pass over all Pods, so they do not wait for one.
pub(super) async fn traffic_page(reports: Arc<Reports>) -> Result<Response<Body>, Refusal> {
    let failed = |why: String| Refusal(StatusCode::INTERNAL_SERVER_ERROR, why);
    let made = dhow_tasks::spawn_blocking(move || {
        let mut page = dhow_metrics::Page::default();
        metrics::add_traffic(&mut page, &network(&reports));
        page.text()
    });
    let page = made.await.map_err(|err| failed(err.to_string()))?.map_err(|err| failed(err.to_string()))?;
    let (kind, text) = dhow_metrics::in_accepted_format(page, "");
    Ok(typed(kind, &text))
}

fn network(reports: &Reports) -> metrics::Network {
    let paths = reports.paths.borrow().clone();
    metrics::Network {
        edges: reports.switch.edges(),
        denials: reports.switch.denials(),
        denial_ages: reports.switch.denial_ages(),
        proxy_errors: reports.counters.proxy_errors().read(),
        now: reports.switch.now(),
        calls: reports.switch.calls(),
        paths,
        spans: reports.spans.counts(),
    }
}

pub(super) fn metrics_page(
    reports: &Reports,
    which: &[&str],
    headers: &header::HeaderMap,
) -> Result<Response<Body>, Refusal> {
    let reading = usage::read(&reports.meters);
    let data_dir = reports.layout.root();
    let page = match which {
        [] => {
            let mut page = metrics::agent(&reports.node, &reading, data_dir, &network(reports), &reports.counters);
            reports.logs.add_to(&mut page);
            #[cfg(feature = "replication")]
            reports.replication.add_to(&mut page);
            page.text()
        }
        ["probes"] => reports.counters.probes(),
        ["slis"] => counters::health_checks(),
        ["resource"] => metrics::resource(&reading),
        ["cadvisor"] => metrics::containers(&reading, data_dir),
        _ => return Err(Refusal(StatusCode::NOT_FOUND, format!("no such metrics: {}", which.join("/")))),
    };
    let page = page.map_err(|err| Refusal(StatusCode::INTERNAL_SERVER_ERROR, err.to_string()))?;
    let accept = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let (kind, text) = dhow_metrics::in_accepted_format(page, &accept.collect::<Vec<_>>().join(","));
    Ok(typed(kind, &text))
}
