//! Resource usage of the node and its Pods: counters, rates and disk usage.
//!
//! Counters are read on request. They are also sampled every few seconds, to compute rates and to report degraded
//! containers to the agent. `eviction` scans the disk; requests get the result of the last scan.
//! Dormant containers are not sampled: their samples are filled in when they are needed.

use std::sync::Arc;
use std::time::Duration;

use dhow_agent::k8s::Pod;
use dhow_agent::rate::{Rate, SAMPLE_EVERY_MS, Sample, Samples};
use dhow_agent::{ContainerRef, Degradation, In};
use dhow_engine::Container;
use dhow_health::work::Outcomes;
use dhow_runtime_contract::Usage;
use dhow_switch::{PodNet, Switch, Traffic};
use dhow_tasks::{Stop, now};
use dhow_types::{Time, Uid};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc;

use crate::accounting::disk_use::{DiskUse, Medium};
use crate::accounting::host;
use crate::layout::Layout;
use crate::sandbox::clients::ClientMeter;
use crate::sandbox::load::{ClientLoad, ClientSamples, has_had_clients};
use crate::sandbox::outcomes::OutcomeMeter;
use crate::sandbox::stuck::StuckMeter;
use crate::sandbox::{LivePod, RunningContainer, Sandboxes};

/// The samples that a peak of memory covers: 15 s, and the interval that has begun.
const PEAKS: usize = 3;

/// The samples of one run of a container, once it has any.
pub(crate) type MeterSlot = Arc<Mutex<Option<Box<Meter>>>>;

/// Samples the usage of the node and its containers.
pub(crate) struct UsageMeters {
    sandboxes: Arc<Sandboxes>,
    switch: Switch,
    layout: Layout,
    inner: Mutex<Inner>,
}

#[derive(Clone, Default)]
struct Inner {
    /// When the last samples were taken.
    sampled: Time,
    node: Option<Samples>,
}

/// What is kept of a container that runs.
#[derive(Clone)]
pub(crate) struct Meter {
    /// Of its CPU time.
    samples: Samples,
    /// Of its clients' requests, once it has had one.
    clients: Option<Box<ClientSamples>>,
    /// For how long it had been held back by its CPU limit when it was looked at last.
    throttled_ns: u64,
    /// How many requests it had not answered then.
    failures: u64,
    outcomes: OutcomeMeter,
    serving: ClientMeter,
    stuck: StuckMeter,
    /// The peaks of memory in the last intervals, each with its end.
    peaks: [(Time, u64); PEAKS],
}

impl Meter {
    fn new(container: &Container) -> Self {
        Self {
            samples: Samples::since(container.started_at()),
            clients: None,
            throttled_ns: 0,
            failures: 0,
            outcomes: OutcomeMeter::default(),
            serving: ClientMeter::default(),
            stuck: StuckMeter::default(),
            peaks: Default::default(),
        }
    }

    fn peak_memory(&self, now: Time) -> u64 {
        let recent = self.peaks.iter().filter(|(at, _)| now.ms_since(*at) < PEAKS as u64 * SAMPLE_EVERY_MS);
        recent.map(|(_, bytes)| *bytes).max().unwrap_or(0)
    }

    /// Fills in the samples until `at` that were skipped while the container was dormant.
    fn hold_until(&mut self, at: Time) {
        self.samples.hold_until(at);
        self.clients.iter_mut().for_each(|samples| samples.hold_until(at));
    }

    /// Takes a sample. Gives what the container has suffered since the last one, which was taken at `before`.
    fn sample(&mut self, at: Time, before: Time, container: &Container, net: Option<&PodNet>) -> Vec<Degradation> {
        let usage = container.usage();
        self.hold_until(before);
        self.peaks.rotate_right(1);
        self.peaks[0] = (at, container.take_peak_memory().max(usage.memory_bytes));
        self.samples.push(Sample { at, count: usage.cpu_ns });
        container.clients().review();
        let clients = container.clients().read();
        if has_had_clients(&clients) {
            let begun = || Box::new(ClientSamples::beginning(before.max(container.started_at())));
            self.clients.get_or_insert_with(begun).push(at, &clients);
        }
        let ms = usage.cpu_throttled_ns.saturating_sub(self.throttled_ns) / 1_000_000;
        self.throttled_ns = usage.cpu_throttled_ns;
        let requests = usage.http_failures.saturating_sub(self.failures);
        // The reason of the first one may come a moment after its count: then it is told the next time.
        let fault = if requests > 0 { container.last_fault() } else { None };
        if fault.is_some() {
            self.failures = usage.http_failures;
        }
        let strains = [
            (ms > 0).then_some(Degradation::Throttled { ms }),
            fault.map(|fault| Degradation::Unanswered { requests, fault }),
            container.lost_subscription().map(|why| Degradation::Unsubscribed { why }),
            container.set_aside_messages().map(|messages| Degradation::SetAside { messages }),
        ];
        let outcomes = self.outcomes.sample(at, container, &usage, &clients, net);
        strains.into_iter().flatten().chain(take_unsaved(container)).chain(outcomes).collect()
    }
}

/// Returns what a container has written outside volumes or its working directory, if that has changed since the previous call.
pub(crate) fn take_unsaved(container: &Container) -> Vec<Degradation> {
    let files = container.take_unsaved_folders().map(|folders| Degradation::WroteOutsideVolumes { folders });
    let stores = container.take_unsaved_stores().map(|stores| Degradation::WroteUnsavedStores { stores });
    let working_dir = container
        .take_working_dir_notice()
        .map(|notice| Degradation::MissedWorkingDir { message: notice.message, is_warning: notice.is_warning });
    files.into_iter().chain(stores).chain(working_dir).collect()
}

impl UsageMeters {
    pub(crate) fn new(sandboxes: Arc<Sandboxes>, switch: Switch, layout: Layout) -> Self {
        Self { sandboxes, switch, layout, inner: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

/// The node and its pods at one moment.
pub(crate) struct Reading {
    pub(crate) at: Time,
    pub(crate) node: NodeReading,
    pub(crate) pods: Vec<PodReading>,
}

/// The node.
pub(crate) struct NodeReading {
    pub(crate) cpu_ns: Option<u64>,
    pub(crate) rate: Option<Rate>,
    pub(crate) memory: Option<dhow_agent::eviction::Availability>,
    pub(crate) file_system: Option<host::FileSystem>,
}

/// A pod.
pub(crate) struct PodReading {
    pub(crate) uid: Uid,
    pub(crate) pod: Arc<Pod>,
    pub(crate) traffic: Traffic,
    pub(crate) containers: Vec<ContainerReading>,
    pub(crate) disk: Arc<DiskUse>,
}

/// A container that runs.
pub(crate) struct ContainerReading {
    pub(crate) name: Arc<str>,
    pub(crate) attempt: u32,
    pub(crate) started_at: Time,
    pub(crate) usage: Usage,
    /// The most memory in the last seconds. A handler holds none between its requests.
    pub(crate) peak_bytes: u64,
    pub(crate) rate: Option<Rate>,
    pub(crate) load: ClientLoad,
    /// Of its clients' requests, if those are measured.
    pub(crate) outcomes: Option<Outcomes>,
    /// The further requests whose clients left.
    pub(crate) abandoned: u64,
}

impl PodReading {
    /// Adds something up over the containers.
    pub(crate) fn sum(&self, of: impl Fn(&ContainerReading) -> u64) -> u64 {
        self.containers.iter().map(of).sum()
    }

    /// Bytes of memory: what the containers hold, and the volumes that are kept there.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.sum(|container| container.usage.memory_bytes) + self.disk.volumes_on(Medium::Memory).bytes
    }

    /// How much CPU all containers use a second, if it is known of any; and over what time.
    pub(crate) fn rate(&self) -> Option<Rate> {
        let rates = self.containers.iter().filter_map(|container| container.rate);
        rates.reduce(|a, b| Rate { per_s: a.per_s + b.per_s, window_ms: a.window_ms.max(b.window_ms) })
    }
}

/// Reads the current usage of the node and all Pods.
pub(crate) fn read(meters: &UsageMeters) -> Reading {
    let at = now();
    let live = meters.sandboxes.live();
    let cpu_ns = host::cpu_ns();
    let inner = meters.lock().clone();
    let pods = live.into_iter().map(|pod| pod_reading(&inner, pod, at)).collect();
    let rate = inner.node.as_ref().zip(cpu_ns).and_then(|(samples, count)| samples.rate(Sample { at, count }));
    let file_system = host::file_system(meters.layout.root());
    let node = NodeReading { cpu_ns, rate, memory: host::memory(), file_system };
    Reading { at, node, pods }
}

fn pod_reading(inner: &Inner, live: LivePod, at: Time) -> PodReading {
    let LivePod { uid, pod, traffic, running, disk, .. } = live;
    let containers = running.into_iter().map(|(name, running)| {
        let usage = running.container.usage();
        let sample = Sample { at, count: usage.cpu_ns };
        let started_at = running.container.started_at();
        let mut meter = running.meter.lock().as_deref().cloned().unwrap_or_else(|| Meter::new(&running.container));
        meter.hold_until(inner.sampled);
        let rate = meter.samples.rate(sample);
        let entry = running.container.entry();
        let clients = running.container.clients().read();
        let load = match &meter.clients {
            Some(samples) => samples.load(at, entry, &clients),
            None => ClientSamples::beginning(inner.sampled.max(started_at)).load(at, entry, &clients),
        };
        let outcomes = load.requests.map(|_| clients.outcomes);
        let peak_bytes = meter.peak_memory(at).max(running.container.peak_memory()).max(usage.memory_bytes);
        let attempt = running.attempt;
        let abandoned = clients.abandoned;
        ContainerReading { name, attempt, started_at, usage, peak_bytes, rate, load, outcomes, abandoned }
    });
    let containers = containers.collect();
    PodReading { uid, pod, traffic, containers, disk: disk.unwrap_or_default() }
}

/// Takes samples until told to stop, and tells the agent of containers that do badly.
pub(crate) async fn sample(meters: Arc<UsageMeters>, answers: mpsc::Sender<In>, stop: Stop) {
    loop {
        for degraded in take_samples(&meters) {
            // Only a loop that ends does not hear it.
            if stop.or(answers.send(degraded)).await.is_none() {
                return;
            }
        }
        if stop.or(tokio::time::sleep(Duration::from_millis(SAMPLE_EVERY_MS))).await.is_none() {
            return;
        }
    }
}

fn take_samples(meters: &UsageMeters) -> Vec<In> {
    // A refused connection wakes no dormant container.
    meters.switch.take_refusing_pods().iter().for_each(|uid| meters.sandboxes.woke(uid));
    let at = now();
    let awake = meters.sandboxes.awake();
    let mut inner = meters.lock();
    if let Some(count) = host::cpu_ns() {
        let sample = Sample { at, count };
        match &mut inner.node {
            Some(samples) => samples.push(sample),
            none => *none = Some(Samples::beginning(sample)),
        }
    }
    let last = std::mem::replace(&mut inner.sampled, at);
    let mut degraded = Vec::new();
    for LivePod { uid, pod, running, .. } in awake {
        // Connections are the Pod's, and go with the sample of its first container.
        let net = meters.sandboxes.with(&uid, |sandbox| sandbox.net.clone());
        let mut connections = net.as_ref();
        for (name, RunningContainer { container, meter, attempt, .. }) in running {
            let mut meter = meter.lock();
            let meter = meter.get_or_insert_with(|| Box::new(Meter::new(&container)));
            let mut strains = meter.sample(at, last, &container, connections.take());
            strains.extend(meter.stuck.sample(&pod, &name, &container));
            let at = || ContainerRef { uid: uid.clone(), container: name.clone() };
            if let Some(net) = &net {
                strains.extend(meter.serving.sample(inner.sampled, &container.clients().read(), net));
                let ports = meter.serving.take_ports(net);
                degraded.extend(ports.map(|ports| In::Listening { at: at(), attempt, ports }));
            }
            degraded.extend(strains.into_iter().map(|strain| In::Degraded { at: at(), strain }));
        }
    }
    degraded
}
