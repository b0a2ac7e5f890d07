//! Metric queries that controllers send to the shell, and their results.

use crate::queue::Job;
use dhow_types::Time;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// An answer that nobody has asked for again in this time is forgotten: longer than any controller's period.
const KEPT_MS: u64 = 120_000;
/// A question without an answer for so long is asked again. The shell answers each, but its answer may be lost with a
/// connection.
const ANSWER_MAX_MS: u64 = 30_000;

/// A question about what pods or other things use or do now. Selectors are in the form of a query.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Question {
    /// The use of a resource by the containers of pods, as `metrics.k8s.io` tells it.
    Resource {
        /// The pods' namespace.
        namespace: String,
        /// Selects the pods.
        selector: String,
        /// `cpu` or `memory`.
        resource: String,
    },
    /// The HTTP requests that pods are asked, as their nodes count them.
    Http {
        /// The pods' namespace.
        namespace: String,
        /// Selects the pods.
        selector: String,
        /// One of [`dhow_api::kinds::HTTP_METRICS`], or [`dhow_api::kinds::HTTP_ERRORS`].
        metric: String,
    },
    /// A metric of pods, as `custom.metrics.k8s.io` tells it.
    Pods {
        /// The pods' namespace.
        namespace: String,
        /// Selects the pods.
        selector: String,
        /// The metric's name.
        metric: String,
        /// Selects among series of the metric.
        series: String,
    },
    /// A metric of one object, as `custom.metrics.k8s.io` tells it.
    Object {
        /// The object's namespace.
        namespace: String,
        /// The object's `apiVersion`.
        api_version: String,
        /// The object's kind.
        kind: String,
        /// The object's name.
        name: String,
        /// The metric's name.
        metric: String,
        /// Selects among series of the metric.
        series: String,
    },
    /// A metric of something outside of the cluster, as `external.metrics.k8s.io` tells it.
    External {
        /// The namespace that asks.
        namespace: String,
        /// The metric's name.
        metric: String,
        /// Selects among series of the metric.
        series: String,
    },
}

/// One value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Measurement {
    /// The pod, or the object, that it is of.
    pub object: String,
    /// The container, if it is of one.
    pub container: String,
    /// The value in thousandths.
    pub milli: i64,
    /// When it was taken.
    pub at: Time,
    /// The time over which it was taken.
    pub window_ms: u64,
}

/// The values, or why there are none.
pub type Answer = Result<Vec<Measurement>, String>;

#[derive(Debug)]
struct Known {
    asked: Time,
    /// Not answered since it was asked last.
    is_open: bool,
    answer: Option<(Time, Arc<Answer>)>,
    /// The keys that wait for the answer.
    askers: BTreeSet<Job>,
}

/// The questions and their answers.
#[derive(Debug, Default)]
pub(crate) struct Metrics(BTreeMap<Question, Known>);

impl Metrics {
    /// The answer to a question, if it came at `since` or later.
    pub(crate) fn answer(&self, question: &Question, since: Time) -> Option<Arc<Answer>> {
        let (at, answer) = self.0.get(question)?.answer.as_ref()?;
        (*at >= since).then(|| Arc::clone(answer))
    }

    /// Notes a question. True if it has to be asked: it is not under way.
    pub(crate) fn ask(&mut self, now: Time, question: &Question, asker: &Job) -> bool {
        self.0.retain(|_, known| now.ms_since(known.asked) < KEPT_MS);
        let known = self.0.entry(question.clone()).or_insert_with(|| Known {
            asked: now,
            is_open: false,
            answer: None,
            askers: BTreeSet::new(),
        });
        known.askers.insert(asker.clone());
        if known.is_open && now.ms_since(known.asked) < ANSWER_MAX_MS {
            return false;
        }
        (known.asked, known.is_open) = (now, true);
        true
    }

    /// Takes an answer; who waits for it.
    pub(crate) fn take(&mut self, now: Time, question: &Question, answer: Answer) -> BTreeSet<Job> {
        let Some(known) = self.0.get_mut(question) else { return BTreeSet::new() };
        known.is_open = false;
        known.answer = Some((now, Arc::new(answer)));
        std::mem::take(&mut known.askers)
    }

    /// Returns the number of questions that are remembered.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}
