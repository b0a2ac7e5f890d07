//! The last hour of usage figures, in bounded memory.

use dhow_types::ColdSort;
use serde::Serialize;
use std::collections::{BTreeMap, VecDeque};

/// The time between two samples.
pub(crate) const STEP_MS: u64 = 10_000;
const SAMPLES_MAX: usize = (3_600_000 / STEP_MS) as usize;
/// Maximum series, of 7 KB each. Pods come last; one beyond the limit gets a series when its chart is first opened.
const SERIES_MAX: usize = 4096;
/// Maximum subjects that are recorded because their charts were opened. The oldest request is forgotten first.
const WANTED_MAX: usize = 64;

/// The thing that a series measures.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    Cluster,
    Node(String),
    Namespace(String),
    Workload { namespace: String, name: String },
    Pod { namespace: String, name: String },
}

/// Millicores, bytes, requests per second, failed requests per second, containers whose traffic has unknown outcomes, and
/// abandoned requests per second. NaN stands for an unknown value.
pub(crate) type Point = [f32; 6];

const GAP: Point = [f32::NAN; 6];

#[derive(Default)]
pub(crate) struct History {
    times: VecDeque<i64>,
    /// Each series ends at the last of `times`.
    series: BTreeMap<Subject, VecDeque<Point>>,
    wanted: VecDeque<Subject>,
}

/// `History` of `protocol.ts`. NaN is written as `null`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Chart {
    step_ms: u64,
    times: Vec<i64>,
    cpu: Vec<f32>,
    memory: Vec<f32>,
    requests: Vec<f32>,
    errors: Vec<f32>,
    unmeasured: Vec<f32>,
    abandoned: Vec<f32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) notice: Option<String>,
}

impl Subject {
    pub(crate) fn namespace(&self) -> Option<&str> {
        match self {
            Self::Cluster | Self::Node(_) => None,
            Self::Namespace(namespace) | Self::Workload { namespace, .. } | Self::Pod { namespace, .. } => {
                Some(namespace)
            }
        }
    }
}

impl History {
    pub(crate) fn record(&mut self, time_ms: i64, mut points: BTreeMap<Subject, Point>) {
        push(&mut self.times, time_ms);
        for (subject, series) in &mut self.series {
            push(series, points.remove(subject).unwrap_or(GAP));
        }
        self.series.retain(|_, series| series.iter().any(|point| !point[0].is_nan()));
        // New subjects replace those that are gone, and then Pods.
        if self.series.len() + points.len() > SERIES_MAX {
            self.series.retain(|_, series| series.back().is_some_and(|point| !point[0].is_nan()));
        }
        self.series.extend(points.into_iter().map(|(subject, point)| (subject, VecDeque::from([point]))));
        let excess = self.series.len().saturating_sub(SERIES_MAX);
        // The youngest series are dropped, so that the others keep their past.
        let mut candidates: Vec<_> = self.series.iter().filter(|(subject, _)| !self.wanted.contains(subject)).collect();
        candidates.cold_sort_by_key(|(subject, series)| (!matches!(subject, Subject::Pod { .. }), series.len()));
        let dropped: Vec<Subject> = candidates[..excess].iter().map(|(subject, _)| (*subject).clone()).collect();
        dropped.iter().for_each(|subject| drop(self.series.remove(subject)));
    }

    /// Returns the chart of a subject, and makes sure that it is recorded from now on.
    pub(crate) fn chart(&mut self, subject: &Subject) -> Chart {
        self.want(subject);
        let points = self.series.get(subject).cloned().unwrap_or_default();
        let column = |at: usize| points.iter().map(|point| point[at]).collect();
        let times = self.times.iter().skip(self.times.len() - points.len()).copied().collect();
        let [cpu, memory, requests, errors, unmeasured, abandoned] = std::array::from_fn(column);
        Chart { step_ms: STEP_MS, times, cpu, memory, requests, errors, unmeasured, abandoned, notice: None }
    }

    /// Makes sure that a subject is recorded from now on.
    pub(crate) fn want(&mut self, subject: &Subject) {
        self.wanted.retain(|other| other != subject);
        self.wanted.push_front(subject.clone());
        self.wanted.truncate(WANTED_MAX);
    }

    /// Returns the subjects whose charts were opened most recently.
    pub(crate) fn wanted(&self) -> impl Iterator<Item = &Subject> {
        self.wanted.iter()
    }
}

fn push<T>(samples: &mut VecDeque<T>, sample: T) {
    if samples.len() == SAMPLES_MAX {
        samples.pop_front();
    }
    samples.push_back(sample);
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(number: usize) -> Subject {
        Subject::Pod { namespace: "shop".to_owned(), name: format!("{number:05}") }
    }

    #[test]
    fn a_chart_has_gaps_and_ends_after_an_hour() {
        let mut history = History::default();
        history.record(1, BTreeMap::new());
        history.record(2, BTreeMap::from([(pod(0), [1.0, 2.0, f32::NAN, 0.0, 0.0, 0.0])]));
        history.record(3, BTreeMap::new());
        let chart = json!(history.chart(&pod(0)));
        assert_eq!([&chart["times"], &chart["memory"]], [&json!([2, 3]), &json!([2.0, null])]);
        assert_eq!(chart["requests"], json!([null, null]));
        for time in 4..1000 {
            history.record(time, BTreeMap::from([(Subject::Cluster, [1.0; 6])]));
        }
        assert_eq!(history.chart(&Subject::Cluster).times, (640..1000).collect::<Vec<_>>());
        assert_eq!(history.series.len(), 1);
    }

    #[test]
    fn beyond_the_limit_workloads_and_opened_pods_are_recorded() {
        let mut history = History::default();
        let mut points: BTreeMap<_, _> = (0..2 * SERIES_MAX).map(|number| (pod(number), [1.0; 6])).collect();
        history.record(1, points.clone());
        let left_out = points.keys().find(|subject| !history.series.contains_key(subject)).unwrap().clone();
        assert!(history.chart(&left_out).times.is_empty());
        let workload = Subject::Workload { namespace: "shop".to_owned(), name: "web".to_owned() };
        points.insert(workload.clone(), [1.0; 6]);
        history.record(2, points);
        assert_eq!([history.chart(&left_out).times, history.chart(&workload).times], [[2], [2]]);
        assert_eq!(history.series.len(), SERIES_MAX);
    }
}
