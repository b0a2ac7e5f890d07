//! Exports the diagnosis of `dhow status` as metrics. Every control node gives the same answer, so one address is enough.
//!
//! A member that cannot read the cluster fails the scrape. If it exported `NoLeader` instead, a load balancer that
//! alternates between it and the lost members would keep resetting both that alert and the one on failed scrapes.

use crate::membership::Membership;
use crate::membership::members::{client_at, leaders_status};
use crate::metrics::Metrics;
use crate::protocol::response::{self, ApiResponse};
use dhow_api::status::ApiError;
use dhow_diagnosis::{Problem, Report};
use dhow_metrics::{Labels, Page, plain};
use dhow_tasks::boxed;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

pub(crate) const PATH: &str = "/metrics/problems";

/// The last page, with the time until which it is served. It is locked during an examination.
pub(super) type Cache = Arc<tokio::sync::Mutex<Option<(Instant, String)>>>;

/// GET [`PATH`].
pub(crate) async fn page(membership: &Membership, metrics: &Metrics) -> Result<ApiResponse, ApiError> {
    let failed = |error: &dyn std::error::Error| ApiError::internal(error.to_string());
    // Before the cache, whose page would outlive the majority by minutes.
    membership.store.barrier().await?;
    let mut cache = metrics.problems.clone().lock_owned().await;
    if let Some((_, text)) = cache.as_ref().filter(|(until, _)| Instant::now() < *until) {
        return Ok(response::text(200, text.clone()));
    }
    let client = client_at(membership, metrics.url.clone()).map_err(|error| failed(&error))?;
    let control = leaders_status(membership).await?;
    // In a task, so that the next scrape gets the result if this one times out.
    let (done, result) = tokio::sync::oneshot::channel();
    drop(tokio::spawn(boxed(async move {
        let report = dhow_diagnosis::examine_with(&client, None, Ok(control)).await;
        let text = text_of(&report);
        *cache = text.clone().ok().map(|text| (Instant::now() + lifetime(&report), text));
        drop(done.send(text));
    })));
    let text = result.await.map_err(|error| failed(&error))??;
    Ok(response::text(200, text))
}

fn text_of(report: &Report) -> Result<String, ApiError> {
    if report.is_blind {
        let why = report.unchecked.first().map_or("", |gap| &gap.why);
        return Err(ApiError::unavailable(format!("the diagnosis cannot read the cluster: {why}")));
    }
    let text = render(report).text().map_err(|error| ApiError::internal(error.to_string()))?;
    Ok(dhow_metrics::plain_text(&text))
}

/// Grows with the cost of an examination, to keep that below 2% of a core.
fn lifetime(report: &Report) -> Duration {
    let objects = report.totals.pods.total + report.totals.workloads.total + 4 * report.totals.nodes.total;
    (Duration::from_secs(10) + Duration::from_millis(10 * objects as u64)).min(Duration::from_secs(600))
}

fn render(report: &Report) -> Page {
    let labels = |problem: &Problem| -> Labels {
        // Each run of a CronJob has a new name, which would start an alert's `for` again.
        let cron = problem.affects.iter().find(|it| it.kind == "CronJob" && problem.object.kind == "Job");
        let object = cron.unwrap_or(&problem.object);
        vec![
            ("severity", problem.severity.to_string()),
            ("code", problem.code.to_owned()),
            ("kind", object.kind.clone()),
            ("namespace", object.namespace.clone()),
            ("name", object.name.clone()),
        ]
    };
    let series: BTreeSet<Labels> = report.problems.iter().map(labels).collect();
    let mut page = Page { has_integers: true, ..Page::default() };
    page.gauge("dhow_problem", "A problem that `dhow status` lists", series.into_iter().map(|it| (it, 1.0)).collect());
    let unchecked = plain(Some(report.unchecked.len() as f64));
    page.gauge("dhow_diagnosis_unchecked", "Entries that `dhow status` lists as not checked", unchecked);
    page
}
