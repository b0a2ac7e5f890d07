//! Collects the problems and the gaps that the rules find, and turns them into a report.

use crate::kinds::KINDS;
use crate::report::{Problem, Ref, Report, Severity, Totals, Unchecked, Verdict};
use crate::snapshot::{Gap, Snapshot};
use crate::text::{count, line};
use dhow_api::Tree;
use dhow_types::ColdSort as _;
use std::collections::{BTreeMap, BTreeSet};

/// Problems in a report. The rest are counted.
pub(crate) const PROBLEMS_MAX: usize = 1000;

#[derive(Default)]
pub(crate) struct Findings {
    pub(crate) totals: Totals,
    /// The Ingresses, routes and webhooks that send requests to each Service.
    pub(crate) callers: BTreeMap<Ref, BTreeSet<Ref>>,
    /// For each Service without a ready Pod, a workload whose problem explains that.
    pub(crate) culprits: BTreeMap<Ref, Ref>,
    problems: BTreeMap<Ref, Vec<Problem>>,
    /// What was not checked, by the reason.
    gaps: BTreeMap<String, BTreeSet<String>>,
}

impl Findings {
    pub(crate) fn add(&mut self, object: &Tree, problem: Problem) {
        self.add_to(Ref::of(object), problem);
    }

    /// An object has one problem for each code. Further ones add their Pods to it, or else their cause as evidence.
    pub(crate) fn add_to(&mut self, object: Ref, problem: Problem) {
        let known = self.problems.entry(object.clone()).or_default();
        let Some(same) = known.iter_mut().find(|known| known.code == problem.code) else {
            return known.push(Problem { object, ..problem });
        };
        same.severity = same.severity.min(problem.severity);
        same.affects.extend(problem.affects);
        if problem.pods.is_empty() || same.title != problem.title {
            same.note(&problem.cause);
        }
        if same.pods.last() != problem.pods.first() {
            same.pods.extend(problem.pods);
        }
    }

    pub(crate) fn of(&mut self, object: &Ref) -> &mut [Problem] {
        self.problems.get_mut(object).map(Vec::as_mut_slice).unwrap_or_default()
    }

    pub(crate) fn skip(&mut self, what: &str, why: &Gap) {
        self.gaps.entry(line(&why.to_string())).or_default().insert(line(what));
    }

    /// Checks that a kind was read. If it was not, the report says so.
    pub(crate) fn needs(&mut self, cluster: &Snapshot, kind: &str) -> bool {
        let Some(gap) = cluster.gap(kind) else { return true };
        self.skip(KINDS.iter().find(|known| known.name == kind).map_or(kind, |known| known.plural), &gap);
        false
    }

    /// Checks that the class of an Ingress or a Gateway can be looked up. Like the nodes, the preinstalled class is
    /// outside the report of a user who may read only a namespace.
    pub(crate) fn needs_class(&mut self, cluster: &Snapshot, kind: &str, name: Option<&str>) -> bool {
        let is_outside = name == Some("dhow") && cluster.gap(kind) == Some(Gap::Forbidden);
        !is_outside && self.needs(cluster, kind)
    }

    /// Checks that an object is known not to exist.
    pub(crate) fn lacks(&mut self, cluster: &Snapshot, kind: &str, namespace: &str, name: &str) -> bool {
        (namespace.is_empty() || cluster.covers(namespace))
            && self.needs(cluster, kind)
            && cluster.get(kind, namespace, name).is_none()
    }

    pub(crate) fn into_report(self, cluster: &Snapshot) -> Report {
        let mut problems: Vec<Problem> = self.problems.into_values().flatten().collect();
        problems.cold_sort_by_key(|problem| problem.severity);
        let entry = |(why, what): (String, BTreeSet<String>)| Unchecked { what: Vec::from_iter(what).join(", "), why };
        let mut unchecked: Vec<Unchecked> = self.gaps.into_iter().map(entry).collect();
        if problems.len() > PROBLEMS_MAX {
            let what = count(problems.len() - PROBLEMS_MAX, "more problem");
            problems = share_out(problems);
            unchecked.push(Unchecked { what, why: format!("a report lists {PROBLEMS_MAX}; select a namespace") });
        }
        let verdict = match problems.first().map(|problem| problem.severity) {
            Some(Severity::Error) => Verdict::Error,
            Some(Severity::Warning) => Verdict::Warning,
            None if unchecked.is_empty() => Verdict::Healthy,
            None => Verdict::Incomplete,
        };
        let has_all_pods = cluster.namespace.is_none() && cluster.gap("Pod").is_none();
        let capacity = if has_all_pods { cluster.observed.capacity() } else { Vec::new() };
        Report { verdict, namespace: cluster.namespace.clone(), problems, unchecked, totals: self.totals, capacity }
    }
}

/// Takes problems from the namespaces in turn, so that one cannot hide those of the others. Keeps their order.
fn share_out(problems: Vec<Problem>) -> Vec<Problem> {
    let (mut counts, mut turns) = (BTreeMap::<&str, usize>::new(), BTreeSet::new());
    for (index, problem) in problems.iter().enumerate() {
        let turn = counts.entry(&problem.object.namespace).or_default();
        turns.insert((*turn, index));
        *turn += 1;
    }
    let kept: BTreeSet<usize> = turns.into_iter().take(PROBLEMS_MAX).map(|(_, index)| index).collect();
    problems.into_iter().enumerate().filter(|(index, _)| kept.contains(index)).map(|(_, problem)| problem).collect()
}
