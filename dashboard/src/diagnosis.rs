//! Shares the report of `dhow status` between pages, and limits how often the cluster is examined.

use crate::scopes::Scopes;
use crate::server::Shared;
use dhow_client::Client;
use dhow_diagnosis::Report;
use dhow_tasks::now;
use dhow_types::Time;
use parking_lot::Mutex;
use std::sync::Arc;

/// A report is reused for this multiple of the time that it took, so a large cluster is examined a tenth of the time.
const PAUSE_FACTOR: u64 = 9;
const PAUSE_MS_MIN: u64 = 1_000;
const PAUSE_MS_MAX: u64 = 15_000;

#[derive(Default)]
pub(crate) struct Diagnoses(Scopes<Scope>);

#[derive(Default)]
struct Scope {
    last: Mutex<Option<Examined>>,
    /// Held during an examination, so that concurrent requests share it.
    turn: tokio::sync::Mutex<()>,
}

struct Examined {
    report: Arc<Report>,
    /// By the wall clock, which also advances while a laptop sleeps.
    ended: Time,
    pause_ms: u64,
}

impl Diagnoses {
    /// Returns `Report` of `protocol.ts`. A report that has only just expired is returned while the next one is made.
    pub(crate) async fn report(&self, shared: &Shared, namespace: Option<&str>) -> Arc<Report> {
        let scope = self.0.get(namespace);
        let Some(report) = scope.within_pauses(2) else { return scope.examine(&shared.client, namespace).await };
        if scope.within_pauses(1).is_none() && scope.turn.try_lock().is_ok() {
            let client = shared.client.clone();
            let namespace = namespace.map(str::to_owned);
            shared.tasks.spawn("diagnosis", async move {
                scope.examine(&client, namespace.as_deref()).await;
            });
        }
        report
    }

    /// Makes the first page's report while the browser starts.
    pub(crate) async fn prepare(&self, shared: &Shared) {
        let is_limited = shared.client.get("/api/v1/pods?limit=1").await.is_err();
        self.report(shared, is_limited.then_some(shared.namespace.as_str())).await;
    }
}

impl Scope {
    fn within_pauses(&self, pauses: u64) -> Option<Arc<Report>> {
        let guard = self.last.lock();
        let last = guard.as_ref()?;
        let time = now();
        (last.ended <= time && time.ms_since(last.ended) < pauses * last.pause_ms).then(|| last.report.clone())
    }

    async fn examine(&self, client: &Client, namespace: Option<&str>) -> Arc<Report> {
        let _turn = self.turn.lock().await;
        if let Some(report) = self.within_pauses(1) {
            return report;
        }
        let started = now();
        let report = Arc::new(dhow_diagnosis::examine(client, namespace).await);
        let ended = now();
        let pause_ms = (PAUSE_FACTOR * ended.ms_since(started)).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX);
        *self.last.lock() = Some(Examined { report: report.clone(), ended, pause_ms });
        report
    }
}
