//! Binds Pods to nodes. A decision is assumed immediately, and reverted if the binding is rejected.

use super::choose::Assignment;
use super::pending::BACKOFF;
use super::volumes::Progress;
use super::{Act, Attempt, Decided, Scheduler};
use crate::cache::Cache;
use crate::events::Note;
use crate::io::{Write, WriteFault};
use crate::views::Pod;
use dhow_state::Key;
use dhow_types::{NodeName, Revision, Time, Uid};
use std::sync::Arc;

impl Scheduler {
    pub(super) fn assume(&mut self, cache: &Cache, pod: &Arc<Pod>, place: Assignment, decided: &mut Decided) {
        let key = &pod.object.key;
        let Assignment { node, volumes } = place;
        self.leave(key);
        self.count_placed(cache, pod, &node);
        if volumes.is_empty() {
            decided.writes.push(binding(pod, node));
            return;
        }
        self.binding.reserve_volumes(&mut self.account, &node, &volumes);
        for write in self.binding.begin(cache, self.now, pod, &node, volumes) {
            let Some(target) = crate::plan::target(cache.kinds(), &write) else { continue };
            decided.writes.push((Attempt { pod: Arc::clone(pod), act: Act::BindVolume(target) }, write));
        }
        self.volumes_changed = true;
    }

    /// Counts a pod that has got a node.
    pub(super) fn count_placed(&mut self, cache: &Cache, pod: &Arc<Pod>, node: &str) {
        self.account.add(node, pod);
        self.assumed.insert(pod.object.key.clone(), (node.to_owned(), Arc::clone(pod)));
        if let Some(node) = self.account.info(node) {
            self.known.count_placed(cache, &node, pod);
        }
    }

    /// Binds the pods whose claims have come to be bound, and takes back those whose never will.
    pub(super) fn bind_ready(&mut self, now: Time, cache: &Cache, decided: &mut Decided) {
        let overdue = self.binding.next().is_some_and(|at| at <= now);
        if !std::mem::take(&mut self.volumes_changed) && !overdue {
            return;
        }
        for (pod, node, progress) in self.binding.look(cache, now) {
            match progress {
                Progress::Waits => {}
                Progress::Done => {
                    self.binding.end(&mut self.account, &pod.object.key);
                    decided.writes.push(binding(&pod, node));
                }
                Progress::Failed(why) => {
                    self.take_back(now, &pod);
                    decided.notes.push(Note::warning(&pod.object, "FailedScheduling", why));
                }
            }
        }
    }

    /// Takes the result of a binding; what there is to say about it.
    pub(crate) fn written(
        &mut self,
        now: Time,
        attempt: &Attempt,
        result: Result<Option<Revision>, WriteFault>,
    ) -> Option<Note> {
        let pod = &attempt.pod;
        let key = &attempt.pod.object.key;
        let node = match &attempt.act {
            Act::Bind(node) => node,
            Act::BindVolume(target) => return self.written_for_volume(now, pod, target, result),
            Act::Tell => return None,
        };
        let Err(fault) = result else {
            let message = format!("Successfully assigned {}/{} to {node}", key.namespace, key.name);
            return Some(Note::normal(&pod.object, "Scheduled", message));
        };
        // If it is not assumed any more, the pod is gone, or somebody else bound it.
        if self.assumed.get(key).is_some_and(|(_, assumed)| assumed.uid() == pod.uid()) {
            self.take_back(now, pod);
        }
        let quiet = matches!(fault, WriteFault::Conflict | WriteFault::NotFound);
        (!quiet).then(|| Note::warning(&pod.object, "FailedScheduling", format!("binding rejected: {fault}")))
    }

    fn written_for_volume(
        &mut self,
        now: Time,
        pod: &Arc<Pod>,
        target: &Key,
        result: Result<Option<Revision>, WriteFault>,
    ) -> Option<Note> {
        self.volumes_changed = true;
        match result {
            Ok(revision) => self.binding.written(pod, target.clone(), revision),
            Err(fault) if self.binding.has(pod) => {
                self.take_back(now, pod);
                let quiet = matches!(fault, WriteFault::Conflict | WriteFault::NotFound);
                return (!quiet)
                    .then(|| Note::warning(&pod.object, "FailedScheduling", format!("binding volumes: {fault}")));
            }
            Err(_) => {}
        }
        None
    }

    /// A pod's node was a wrong choice: it is tried again after a while.
    fn take_back(&mut self, now: Time, pod: &Arc<Pod>) {
        let key = &pod.object.key;
        self.forget_assumed(key);
        self.queue(now, key, Some(Arc::clone(pod)));
        if let Some(rank) = self.waiting.get(key).map(|waiting| waiting.rank.clone()) {
            self.line.remove(&rank);
            self.back_off(now, key, BACKOFF.delay_ms(0));
        }
    }

    pub(super) fn forget_assumed(&mut self, key: &Key) {
        self.binding.end(&mut self.account, key);
        if let Some((node, pod)) = self.assumed.remove(key) {
            self.account.remove(&node, &pod);
            self.known.clear();
            self.eased = true;
        }
    }
}

/// The write that binds a pod to a node.
fn binding(pod: &Arc<Pod>, node: String) -> (Attempt, Write) {
    let key = &pod.object.key;
    let write = Write::Bind {
        namespace: Arc::clone(&key.namespace),
        pod: Arc::clone(&key.name),
        uid: Uid::new(pod.uid()),
        node: NodeName::new(node.as_str()),
    };
    (Attempt { pod: Arc::clone(pod), act: Act::Bind(node) }, write)
}
