//! Searches for a Pod that entitles its node to something, such as a Secret or an image.
//!
//! A node can have 100,000 Pods and asks the same questions repeatedly, so the search starts with the Pod that matched
//! last time. That Pod is only a hint: it is read from the current state and tested like any other.

use super::node::runs;
use crate::view::View;
use dhow_state::Object;
use std::hash::{DefaultHasher, Hash, Hasher as _};

/// Returns whether a Pod of `node` passes `test`, in one namespace or in any. `question` identifies the test.
pub(super) fn any_on(
    node: &str,
    namespace: Option<&str>,
    question: impl Hash,
    view: &dyn View,
    test: impl Fn(&Object) -> bool,
) -> bool {
    let mut hasher = DefaultHasher::new();
    (node, namespace, question).hash(&mut hasher);
    let question = hasher.finish();
    let is_candidate = |pod: &Object| runs(node, pod) && namespace.is_none_or(|own| *own == *pod.key.namespace);
    if view.pod_hint(question).and_then(|key| view.get(&key)).is_some_and(|pod| is_candidate(&pod) && test(&pod)) {
        return true;
    }
    let pods = namespace.map_or_else(|| view.list("pods"), |namespace| view.list_in("pods", namespace));
    // The replicas of a workload are adjacent and nearly always alike, so the first of each is tested before the others.
    let mut owners = None;
    let mut replicas = Vec::new();
    let mut firsts = pods.iter().filter(|pod| is_candidate(pod)).filter(|pod| {
        let is_first = owners.replace(&pod.index.owners) != Some(&pod.index.owners);
        if !is_first {
            replicas.push(*pod);
        }
        is_first
    });
    let found = firsts.find(|pod| test(pod));
    let found = found.or_else(|| replicas.into_iter().find(|pod| test(pod)));
    found.inspect(|pod| view.set_pod_hint(question, &pod.key)).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rbac::Policy;
    use dhow_api::kinds::Kinds;
    use dhow_state::{Expect, HistoryMax, Key, Op, State, Txn};
    use serde_json::json;
    use std::cell::{Cell, RefCell};
    use std::sync::Arc;

    /// Has one hint for all questions, as if their hashes collided.
    struct Hinted(State, RefCell<Option<Key>>);

    impl View for Hinted {
        fn get(&self, key: &Key) -> Option<Arc<Object>> {
            View::get(&self.0, key)
        }

        fn list(&self, resource: &str) -> Vec<Arc<Object>> {
            View::list(&self.0, resource)
        }

        fn list_in(&self, resource: &str, namespace: &str) -> Vec<Arc<Object>> {
            self.0.list_in(resource, namespace)
        }

        fn policy(&self) -> Arc<Policy> {
            self.0.policy()
        }

        fn kinds(&self) -> Kinds {
            View::kinds(&self.0)
        }

        fn pod_hint(&self, _: u64) -> Option<Key> {
            self.1.borrow().clone()
        }

        fn set_pod_hint(&self, _: u64, pod: &Key) {
            self.1.replace(Some(pod.clone()));
        }
    }

    #[test]
    fn hints_and_replicas_save_tests_and_never_change_the_answer() {
        let mut view = Hinted(State::new(HistoryMax::default()), RefCell::default());
        let apply = |view: &mut Hinted, op| view.0.apply(view.0.index() + 1, &Txn::one(op)).map(drop).unwrap();
        for name in ["a1", "a2", "a3", "b1", "b2", "c1"] {
            let pod = json!({"metadata": {"ownerReferences": [{"uid": &name[..1]}]}, "spec": {"nodeName": "n1"}});
            let key = Key::new("pods", "d", name);
            let value = pod.to_string().into();
            apply(&mut view, Op::Put { key, value, expect: Expect::Any, expires: None });
        }
        let search = |view: &Hinted, node, namespace, wanted: &str| {
            let tests = Cell::new(0);
            let test = |pod: &Object| {
                tests.set(tests.get() + 1);
                *pod.key.name == *wanted
            };
            (any_on(node, namespace, wanted, view, test), tests.get())
        };
        for (node, namespace, wanted, expected) in [
            ("n1", Some("d"), "c1", (true, 3)),
            ("n1", Some("d"), "c1", (true, 1)),
            ("n2", Some("d"), "c1", (false, 0)),
            ("n1", Some("other"), "c1", (false, 0)),
            ("n1", None, "b2", (true, 7)),
            ("n1", None, "b2", (true, 1)),
        ] {
            assert_eq!(search(&view, node, namespace, wanted), expected, "{node} {namespace:?} {wanted}");
        }
        apply(&mut view, Op::Delete { key: Key::new("pods", "d", "b2"), expect: Expect::Any, last: None });
        assert_eq!(search(&view, "n1", None, "b2"), (false, 5));
    }

    #[test]
    fn the_answer_is_that_of_a_plain_search_whatever_the_hint() {
        let mut view = Hinted(State::new(HistoryMax::default()), RefCell::default());
        let pods = [("d", "a1", "n1"), ("d", "a2", "n2"), ("d", "a3", "n1"), ("d", "b1", ""), ("e", "a4", "n1")];
        let mut hints = vec![None, Some(Key::new("pods", "d", "gone"))];
        for (namespace, name, node) in pods {
            let pod = json!({"metadata": {"ownerReferences": [{"uid": &name[..1]}]}, "spec": {"nodeName": node}});
            let key = Key::new("pods", namespace, name);
            let value = pod.to_string().into();
            hints.push(Some(key.clone()));
            let put = Op::Put { key, value, expect: Expect::Any, expires: None };
            view.0.apply(view.0.index() + 1, &Txn::one(put)).map(drop).unwrap();
        }
        for (its_namespace, name, its_node) in pods {
            for node in ["n1", "n2", ""] {
                for namespace in [None, Some("d"), Some("e"), Some("")] {
                    let expected =
                        !node.is_empty() && node == its_node && namespace.is_none_or(|own| own == its_namespace);
                    for hint in &hints {
                        view.1.replace(hint.clone());
                        let found = any_on(node, namespace, name, &view, |pod| *pod.key.name == *name);
                        assert_eq!(found, expected, "{name} {node} {namespace:?} {hint:?}");
                    }
                }
            }
        }
    }
}
