//! Calls the components whose topics match a message.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use dhow_host::{Notes, Template};
use tokio::sync::mpsc;

use super::topics::Filter;
use crate::events::Event;
use crate::services::broker::{BUDGET_BYTES, Budget, Charge};

/// A component with MQTT triggers.
pub(super) struct Handler {
    pub(super) component: String,
    filters: Vec<Filter>,
    events: mpsc::Sender<Event>,
    is_failing: AtomicBool,
    /// Successes that followed a failure.
    recoveries: AtomicU64,
}

/// The handlers of one container.
pub(super) struct Handlers {
    all: Vec<Handler>,
    template: Template,
    pub(super) budget: Arc<Budget>,
    log: Notes,
}

impl Handler {
    pub(super) fn new(component: String, filters: Vec<Filter>, events: mpsc::Sender<Event>) -> Self {
        Self { component, filters, events, is_failing: false.into(), recoveries: 0.into() }
    }

    pub(super) fn recoveries(&self) -> u64 {
        self.recoveries.load(Ordering::Relaxed)
    }
}

impl Handlers {
    pub(super) fn new(all: Vec<Handler>, template: Template, log: Notes) -> Self {
        let budget = Arc::new(Budget::for_messages(BUDGET_BYTES, &template.services().memory));
        Self { all, budget, template, log }
    }

    /// Each filter once, with the highest QoS that a trigger asks for.
    pub(super) fn filters(&self) -> Vec<Filter> {
        let mut unique = BTreeMap::<&str, &Filter>::new();
        for filter in self.all.iter().flat_map(|handler| &handler.filters) {
            unique.entry(&filter.text).and_modify(|known| *known = filter.max(known)).or_insert(filter);
        }
        unique.into_values().cloned().collect()
    }

    /// The handlers that have a filter for which `is_wanted` holds.
    pub(super) fn matching(&self, is_wanted: impl Fn(&Filter) -> bool) -> Vec<&Handler> {
        self.all.iter().filter(|handler| handler.filters.iter().any(&is_wanted)).collect()
    }

    /// Takes the memory for a payload, or logs that there is none.
    pub(super) fn charge(&self, len: usize) -> Option<Charge> {
        let charge = self.budget.charge(len).ok();
        if charge.is_none() {
            (self.log)(&format!("a message of {len} bytes exceeds the memory limit or {} MiB", BUDGET_BYTES >> 20));
        }
        charge
    }

    /// Calls the handlers in turn, and leaves those in the list that have failed.
    pub(super) async fn call(&self, handlers: &mut Vec<&Handler>, topic: &str, body: &Bytes) {
        for handler in std::mem::take(handlers) {
            let has_failed = !self.call_one(handler, topic, body).await;
            if handler.is_failing.swap(has_failed, Ordering::Relaxed) && !has_failed {
                handler.recoveries.fetch_add(1, Ordering::Relaxed);
            }
            handlers.extend(has_failed.then_some(handler));
        }
    }

    /// Returns whether the handler has succeeded. Like an HTTP response, that waits for volumes that hold responses.
    #[expect(clippy::disallowed_methods, reason = "one for each message")]
    async fn call_one(&self, handler: &Handler, topic: &str, body: &Bytes) -> bool {
        let (receipt, mut handled) = mpsc::channel(1);
        let event = Event { subject: topic.to_owned(), reply_to: None, body: body.clone(), receipt: Some(receipt) };
        if handler.events.send(event).await.is_err() || handled.recv().await.is_none() {
            return false;
        }
        for volume in self.template.held_volumes().map_or_else(Vec::new, |held| held.to_vec()) {
            if let Err(error) = volume.settle().await {
                (self.log)(&format!("the volume's copies did not confirm the handler's writes: {error}"));
                return false;
            }
        }
        true
    }
}
