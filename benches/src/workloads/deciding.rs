//! Measures the scheduling rate and memory of the controllers' state machine alone, with nodes and Pods in memory and a
//! store that responds immediately.

use crate::heap;
use anyhow::Context as _;
use dhow_controllers::{Config, Controllers, In, Out, Write};
use dhow_state::{Change, Key, Object};
use dhow_types::{Machine as _, Revision, Time};
use serde_json::{Value as Tree, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Pods that are created between two looks of the scheduler.
const BURST: usize = 256;

/// What pods cost the machine.
pub(super) struct Cost {
    /// Pods that it places in a second of its own time. To make and to read objects is the store's work, on other threads.
    pub(super) rate: f64,
    /// What it holds for each pod in the end, without the objects, which it shares with the store. Its nodes are included.
    pub(super) bytes: f64,
}

/// Does what the controllers ask, as far as bindings go.
struct World {
    machine: Controllers,
    now: Time,
    revision: u64,
    objects: BTreeMap<Key, Arc<Object>>,
    out: Vec<Out>,
    bound: usize,
    /// The machine's own time.
    busy: Duration,
}

/// Places pods on nodes.
pub(super) fn measure(nodes: impl Iterator<Item = Tree>, pods: impl Iterator<Item = Tree>) -> anyhow::Result<Cost> {
    let mut world = World {
        machine: Controllers::new(Config::default()),
        now: Time::from_secs(1_700_000_000),
        revision: 0,
        objects: BTreeMap::new(),
        out: Vec::new(),
        bound: 0,
        busy: Duration::ZERO,
    };
    // As in the store, all keys share these texts.
    let (of_nodes, of_pods) = (Key::new("nodes", "", ""), Key::new("pods", "default", ""));
    for mut node in nodes {
        node["status"]["conditions"] = json!([{"type": "Ready", "status": "True"}]);
        world.add(&of_nodes, node)?;
    }
    world.tell(In::Synced);
    world.settle()?;
    world.busy = Duration::ZERO;
    let pods: Vec<Tree> = pods.collect();
    for burst in pods.chunks(BURST) {
        for pod in burst {
            let mut pod = pod.clone();
            pod["spec"]["schedulerName"] = json!("default-scheduler");
            world.add(&of_pods, pod)?;
        }
        world.now = world.now + 1;
        world.settle()?;
    }
    anyhow::ensure!(world.bound == pods.len(), "{} of {} pods were placed", world.bound, pods.len());
    let count = pods.len() as f64;
    let held = heap::held();
    drop(world.machine);
    Ok(Cost { rate: count / world.busy.as_secs_f64(), bytes: held.wrapping_sub(heap::held()) as f64 / count })
}

impl World {
    fn tell(&mut self, input: In) {
        let begun = Instant::now();
        self.machine.handle(self.now, input, &mut self.out);
        self.busy += begun.elapsed();
    }

    fn add(&mut self, alike: &Key, mut object: Tree) -> anyhow::Result<()> {
        let name = object["metadata"]["name"].as_str().context("it has a name")?.to_owned();
        object["metadata"]["uid"] = json!(format!("{}-{name}", alike.resource));
        object["metadata"]["namespace"] = json!(&*alike.namespace);
        object["metadata"]["creationTimestamp"] = json!(self.now.to_rfc3339());
        self.put(Key { name: name.into(), ..alike.clone() }, object.to_string().into())
    }

    /// An object comes, or gets another text.
    fn put(&mut self, key: Key, text: bytes::Bytes) -> anyhow::Result<()> {
        self.revision += 1;
        let revision = Revision(self.revision);
        let mut object = Object::restore(key.clone(), revision, text)?;
        let old = self.objects.remove(&key);
        if let Some(old) = old.as_ref().filter(|old| old.index.labels == object.index.labels) {
            // The store keeps one copy for all revisions, too.
            object.index.labels = Arc::clone(&old.index.labels);
        }
        let object = Arc::new(object);
        self.objects.insert(key.clone(), Arc::clone(&object));
        self.tell(In::Changed(Arc::new(Change { revision, key, old, new: Some(Arc::clone(&object)), last: object })));
        Ok(())
    }

    /// Lets the machine decide until it wants nothing more now.
    fn settle(&mut self) -> anyhow::Result<()> {
        loop {
            let begun = Instant::now();
            let wakes = self.machine.next_wake().is_some_and(|at| at <= self.now);
            if wakes {
                self.machine.wake(self.now, &mut self.out);
            }
            self.busy += begun.elapsed();
            if !wakes {
                return Ok(());
            }
            for wish in std::mem::take(&mut self.out) {
                let Out::Write { id, write, .. } = wish else { continue };
                if let Write::Bind { namespace, pod, node, .. } = write {
                    let held =
                        self.objects.get(&Key::new("pods", namespace, pod)).context("a pod that exists is bound")?;
                    let text = held.with(&[("spec.nodeName", &json!(node.as_str()))]).context("a pod has a spec")?;
                    let key = held.key.clone();
                    self.put(key, text)?;
                    self.bound += 1;
                }
                self.tell(In::Written { id, result: Ok(None) });
            }
        }
    }
}
