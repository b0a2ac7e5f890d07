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
/// The longest chain of causes that is followed.
const CAUSES_MAX: usize = 16;

#[derive(Default)]
pub(crate) struct Findings {
    pub(crate) totals: Totals,
    /// The Ingresses, routes and webhooks that send requests to each Service.
    pub(crate) callers: BTreeMap<Ref, BTreeSet<Ref>>,
    /// The workloads behind each Service.
    pub(crate) backends: BTreeMap<Ref, BTreeSet<Ref>>,
    /// For each Service without a ready Pod, a workload whose problem explains that.
    pub(crate) culprits: BTreeMap<Ref, Ref>,
    /// A workload, the code of its problem, and the Service that it failed to call.
    pub(crate) failed_calls: BTreeSet<(Ref, &'static str, Ref)>,
    /// For an object that fails because of another, that other object. Its first problem explains both.
    causes: BTreeMap<Ref, Ref>,
    problems: BTreeMap<Ref, Vec<Problem>>,
    /// What was not checked, by the reason.
    gaps: BTreeMap<String, BTreeSet<String>>,
}

impl Findings {
    pub(crate) fn add(&mut self, object: &Tree, problem: Problem) {
        self.add_to(Ref::of(object), problem);
    }

    /// An object has one problem for each code. Further ones add their Pods to it, or else their cause as evidence.
    pub(crate) fn add_to(&mut self, object: Ref, mut problem: Problem) {
        let known = self.problems.entry(object.clone()).or_default();
        let Some(same) = known.iter_mut().find(|known| known.code == problem.code) else {
            // Only for a node can a note be the problem that explains others.
            let is_before = |note: &Problem| note.is_note() && !problem.is_note() && object.kind != "Node";
            let at = known.iter().position(is_before).unwrap_or(known.len());
            return known.insert(at, Problem { object, ..problem });
        };
        if same.is_note() && !problem.is_note() {
            problem.object = object;
            std::mem::swap(same, &mut problem);
        }
        same.severity = same.severity.min(problem.severity);
        same.since = same.since.into_iter().chain(problem.since).min();
        same.affects.extend(problem.affects);
        same.sites.extend(problem.sites);
        same.nodes.extend(problem.nodes);
        same.effects.extend(problem.effects);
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

    /// Returns the first problem with this code in a namespace.
    pub(crate) fn within(&mut self, namespace: &str, code: &str) -> Option<&mut Problem> {
        let later = self.problems.range_mut(Ref { namespace: namespace.into(), ..Ref::default() }..);
        let own = later.take_while(|(object, _)| object.namespace == namespace);
        own.flat_map(|(_, problems)| problems).find(|problem| problem.code == code)
    }

    /// Returns the problem that explains the failure of an object: its own, or that of its cause.
    pub(crate) fn explaining(&mut self, object: &Ref) -> Option<&mut Problem> {
        let has_error = |object: &Ref| {
            self.problems.get(object).and_then(|own| own.first()).is_some_and(|own| own.severity == Severity::Error)
        };
        let chain =
            std::iter::successors(Some(object), |object| self.causes.get(object).filter(|_| !has_error(object)));
        self.problems.get_mut(chain.take(CAUSES_MAX).last()?)?.first_mut()
    }

    /// Lists an object as affected by the problem that explains `cause`, and returns that problem.
    pub(crate) fn fold(&mut self, effect: Ref, cause: &Ref) -> Option<&mut Problem> {
        let owner = self.explaining(cause)?.object.clone();
        self.causes.insert(effect.clone(), owner.clone());
        let problem = self.explaining(&owner)?;
        problem.affects.insert(effect);
        Some(problem)
    }

    /// Makes the problem that was just added to a node the one that explains it and the others of its group.
    pub(crate) fn lead_with(&mut self, node: &Tree, others: &[&Tree]) {
        self.of(&Ref::of(node)).rotate_right(1);
        self.causes.extend(others.iter().map(|other| (Ref::of(other), Ref::of(node))));
    }

    /// Removes an object's problem, so that it can be added to its cause.
    pub(crate) fn take(&mut self, object: &Ref, code: &str) -> Option<Problem> {
        let known = self.problems.get_mut(object)?;
        Some(known.remove(known.iter().position(|problem| problem.code == code)?))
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
        let (notes, mut problems): (Vec<Problem>, Vec<Problem>) =
            self.problems.into_values().flatten().partition(Problem::is_note);
        problems.cold_sort_by_key(|problem| problem.severity);
        let entry = |(why, what): (String, BTreeSet<String>)| Unchecked { what: Vec::from_iter(what).join(", "), why };
        let mut unchecked: Vec<Unchecked> = self.gaps.into_iter().map(entry).collect();
        if problems.len() > PROBLEMS_MAX {
            let what = count(problems.len() - PROBLEMS_MAX, "more problem");
            problems = share_out(problems);
            unchecked.push(Unchecked { what, why: format!("a report lists {PROBLEMS_MAX}; select a namespace") });
        }
        let verdict = Verdict::of(&problems, &unchecked);
        let notes = share_out(notes);
        let has_all_pods = cluster.namespace.is_none() && cluster.gap("Pod").is_none();
        let capacity = if has_all_pods { cluster.observed.capacity() } else { Vec::new() };
        Report {
            verdict,
            namespace: cluster.namespace.clone(),
            problems,
            notes,
            unchecked,
            is_blind: cluster.gap("Pod").is_some() && cluster.gap("Node").is_some(),
            totals: self.totals,
            capacity,
        }
    }
}

/// Takes problems from the namespaces in turn, so that one cannot hide those of the others. Keeps their order.
fn share_out(problems: Vec<Problem>) -> Vec<Problem> {
    let mut counts = BTreeMap::<&str, usize>::new();
    let mut turns = BTreeSet::new();
    for (index, problem) in problems.iter().enumerate() {
        let turn = counts.entry(&problem.object.namespace).or_default();
        turns.insert((*turn, index));
        *turn += 1;
    }
    let kept: BTreeSet<usize> = turns.into_iter().take(PROBLEMS_MAX).map(|(_, index)| index).collect();
    problems.into_iter().enumerate().filter(|(index, _)| kept.contains(index)).map(|(_, problem)| problem).collect()
}
