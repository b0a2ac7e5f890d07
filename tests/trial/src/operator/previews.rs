//! The second team, whose namespaces come and go, and the rule "steady".

use anyhow::{Context as _, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::{Duration, Instant};

use super::Operator;
use crate::api::NODES;
use crate::host::Host;
use crate::judge::{Footprint, Rule, growth};
use crate::run::Trial;

/// The namespaces before the first measurement, which fill caches and create the series that stay.
const WARM_UP: u32 = 3;

/// The time in which a deleted thing must be forgotten.
const FORGET: Duration = Duration::from_secs(180);
const MEASURE_INTERVAL: Duration = Duration::from_secs(10);

/// The processes of each machine of the cloud, and their footprint.
type Sample = BTreeMap<Host, (Vec<u32>, Footprint)>;

impl Trial<'_> {
    /// A footprint is judged only if no other event has changed it.
    pub(super) fn previews(&self, operator: &mut Operator, count: u32) -> anyhow::Result<()> {
        (0..count.min(WARM_UP)).try_for_each(|_| self.preview(operator))?;
        if count <= WARM_UP {
            return Ok(());
        }
        let (events, had_faults) = (self.judge.lock().events(), self.has_faults());
        let before = self.insist(|| self.sample())?;
        (WARM_UP..count).try_for_each(|_| self.preview(operator))?;
        let deleted = Instant::now();
        loop {
            let after = self.insist(|| self.sample())?;
            if had_faults
                || self.judge.lock().events() != events
                || after.iter().any(|(host, it)| it.0 != before[host].0)
            {
                self.journal.note("  another event has spoiled the measurement of the footprint");
                return Ok(());
            }
            let grown =
                after.iter().flat_map(|(host, it)| growth(before[host].1, it.1).into_iter().map(move |it| (host, it)));
            let grown: Vec<_> = grown.collect();
            if grown.is_empty() || deleted.elapsed() >= FORGET {
                self.journal.record(&format!("  footprints: {before:?}, then {after:?}"));
                for (host, (measure, growth)) in grown {
                    let detail = format!("it has grown by {growth} after {} deleted namespaces", count - WARM_UP);
                    self.judge.lock().report(Rule::Steady, format!("{measure} {host}"), detail);
                }
                return Ok(());
            }
            self.sleep(MEASURE_INTERVAL)?;
        }
    }

    /// Installs an application with its own image, claim and Ingress, uses it, and deletes its namespace.
    fn preview(&self, operator: &mut Operator) -> anyhow::Result<()> {
        let name = format!("pr-{}", operator.next_serial());
        self.insist(|| {
            self.testbed
                .api
                .run(&format!("dhow get namespace {name}"))
                .or_else(|_| self.testbed.api.run(&format!("kubectl create namespace {name}")))
        })?;
        fs::copy(crate::cargo::root()?.join("tests/guests/chain.wasm"), self.testbed.dir.join("preview.wasm"))?;
        self.command(&format!("dhow push preview.wasm {name}/preview:1"))?;
        self.insist(|| {
            let line = format!("helm upgrade --install preview chart -n {name} --set image={name}/preview:1");
            // An interrupted installation blocks the next one.
            self.testbed
                .api
                .run(&line)
                .inspect_err(|_| drop(self.testbed.api.run(&format!("helm uninstall preview -n {name}"))))
        })?;
        self.insist(|| self.call_web(&format!("{name}.test"), "append", "preview"))?;
        self.command(&format!("dhow delete namespace {name} --ignore-not-found")).map(drop)
    }

    fn sample(&self) -> anyhow::Result<Sample> {
        Host::cloud().map(|host| Ok((host, self.measure(host).with_context(|| format!("measuring {host}"))?))).collect()
    }

    fn measure(&self, host: Host) -> anyhow::Result<(Vec<u32>, Footprint)> {
        let (machine, api) = (self.testbed.machine(host), &self.testbed.api);
        let (processes, mut memory, mut files) = (machine.processes(), 0, 0);
        ensure!(!processes.is_empty(), "its service is not running");
        for id in &processes {
            let status = fs::read_to_string(format!("/proc/{id}/status"))?;
            let anonymous = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.strip_suffix("kB"));
            memory += anonymous.context("a process has no memory")?.trim().parse::<u64>()? << 10;
            files += fs::read_dir(format!("/proc/{id}/fd"))?.count() as u64;
        }
        let metrics = match host {
            // Each kind of request adds series, and the balancer decides which control node has seen it so far.
            Host::Server(_) => Host::cloud()
                .filter(|it| matches!(it, Host::Server(_)))
                .map(|it| api.at(it).text("GET", "/metrics", None))
                .collect::<Result<String, _>>()?,
            _ => api.text("GET", &format!("{NODES}/{host}/proxy/metrics"), None)?,
        };
        let samples = metrics.lines().filter(|line| !line.starts_with('#'));
        let series: BTreeSet<_> = samples.filter_map(|line| Some(line.rsplit_once(' ')?.0)).collect();
        fs::write(self.testbed.dir.join(format!("{host}.metrics")), &metrics)?;
        Ok((processes, [memory, files, machine.disk_bytes()?, series.len() as u64]))
    }
}
