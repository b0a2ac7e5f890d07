//! The two API servers under comparison: `dhow server`, and a real `kube-apiserver` with its own etcd. Both run as
//! separate processes and have the same users.

use crate::control::Control;
use crate::figure;
use crate::kubernetes::{ADMIN, Kubernetes, program};
use crate::store::etcd;
use crate::store::load::Outcome;
use anyhow::Context as _;
use dhow_client::{Client, Config};
use std::any::Any;
use std::path::Path;

/// How often both are measured in turns; what is told is the median.
const TURNS: usize = 5;

/// Who asks.
#[derive(Clone, Copy)]
pub(super) enum User {
    /// May do everything.
    Admin,
    /// May do what roles allow.
    Worker,
}

impl User {
    fn token(self) -> &'static str {
        match self {
            User::Admin => ADMIN,
            User::Worker => "token-of-worker",
        }
    }
}

/// What a measurement gives.
#[derive(Clone, Copy)]
pub(super) enum Unit {
    PerSecond,
    Ms,
    Mb,
}

impl Unit {
    fn show(self, value: f64) -> String {
        match self {
            Unit::PerSecond => format!("{value:.0}/s"),
            Unit::Ms => format!("{value:.1} ms"),
            Unit::Mb => format!("{value:.0} MB"),
        }
    }

    /// How many times better ours is: more requests a second, or less of all else.
    fn ratio(self, ours: f64, theirs: f64) -> f64 {
        if matches!(self, Unit::PerSecond) { ours / theirs } else { theirs / ours }
    }
}

/// One API server.
pub(super) struct Side {
    /// How to reach it, without a credential.
    config: Config,
    /// The processes whose memory counts.
    pids: Vec<u32>,
    /// Ends them when it is dropped.
    _processes: Box<dyn Any>,
}

impl Side {
    /// A client with a connection of its own.
    pub(super) fn client(&self, user: User) -> anyhow::Result<Client> {
        Ok(Client::new(self.config(user))?)
    }

    pub(super) fn config(&self, user: User) -> Config {
        Config { token: Some(user.token().to_owned()), ..self.config.clone() }
    }

    /// Resident memory of its processes now.
    pub(super) fn resident_mb(&self) -> anyhow::Result<f64> {
        let kib = self.pids.iter().map(|pid| crate::cluster::resident_kib(*pid)).sum::<anyhow::Result<u64>>()?;
        Ok((kib * 1024) as f64 / 1e6)
    }

    fn ours(tokens: &Path, parent: &Path) -> anyhow::Result<Self> {
        let control = Control::start_with(parent, &["--token-auth-file".as_ref(), tokens.as_os_str()])?;
        let config = Config { identity: None, ..Config::from_kubeconfig(&control.kubeconfig())? };
        Ok(Self { config, pids: vec![control.pid()], _processes: Box::new(control) })
    }

    async fn theirs(users: &str, parent: &Path) -> anyhow::Result<Option<Self>> {
        let (Some(etcd), Some(program)) = (etcd::program(), program("KUBE_APISERVER", "kube-apiserver")) else {
            println!(
                "SKIPPED: the comparison with `kube-apiserver`: install it and `etcd`, or set KUBE_APISERVER and ETCD"
            );
            return Ok(None);
        };
        let peer = Kubernetes::start(&etcd, &program, users, parent).await?;
        let pids = peer.pids().collect();
        Ok(Some(Self { config: peer.config.clone(), pids, _processes: Box::new(peer) }))
    }
}

/// Both.
pub(super) struct Sides {
    ours: Side,
    theirs: Option<Side>,
    _dir: tempfile::TempDir,
}

impl Sides {
    /// Starts both with no data, which will lie below `parent`.
    pub(super) async fn start(parent: &Path) -> anyhow::Result<Self> {
        let dir = tempfile::tempdir_in(parent).context("creating a directory for the API servers")?;
        let tokens = dir.path().join("tokens.csv");
        let worker = format!("{},worker,2\n", User::Worker.token());
        std::fs::write(&tokens, format!("{ADMIN},admin,1,\"system:masters\"\n{worker}"))?;
        let ours = Side::ours(&tokens, dir.path())?;
        Ok(Self { ours, theirs: Side::theirs(&worker, dir.path()).await?, _dir: dir })
    }

    /// Does the same on both.
    pub(super) async fn prepare(&self, work: impl AsyncFn(&Side) -> anyhow::Result<()>) -> anyhow::Result<()> {
        for side in [Some(&self.ours), self.theirs.as_ref()].into_iter().flatten() {
            work(side).await?;
        }
        Ok(())
    }

    /// Measures both in turns, and prints the medians and how many times better ours is.
    pub(super) async fn compare(
        &self,
        name: &str,
        unit: Unit,
        measure: impl AsyncFn(&Side) -> anyhow::Result<f64>,
    ) -> anyhow::Result<()> {
        let [ours, theirs] = self.take_turns(name, measure).await?;
        print(name, unit, ours, theirs)
    }

    /// Compares the rate of a load, and its 99th percentile: the median of the turns, and the worst.
    pub(super) async fn compare_load(
        &self,
        name: &str,
        load: impl AsyncFn(&Side) -> anyhow::Result<Outcome>,
    ) -> anyhow::Result<()> {
        let [ours, theirs] = self.take_turns(name, load).await?;
        let rates = |turns: &[Outcome]| turns.iter().map(|turn| turn.rate).collect();
        let tails = |turns: &[Outcome]| turns.iter().map(|turn| turn.p99.as_secs_f64() * 1e3).collect::<Vec<_>>();
        let worst = |turns: &[Outcome]| tails(turns).into_iter().reduce(f64::max).into_iter().collect();
        print(name, Unit::PerSecond, rates(&ours), rates(&theirs))?;
        print(&format!("p99 of {name}"), Unit::Ms, tails(&ours), tails(&theirs))?;
        print(&format!("worst p99 of {name}"), Unit::Ms, worst(&ours), worst(&theirs))
    }

    /// Returns the results of Dhow and of its peer.
    async fn take_turns<T>(
        &self,
        name: &str,
        measure: impl AsyncFn(&Side) -> anyhow::Result<T>,
    ) -> anyhow::Result<[Vec<T>; 2]> {
        let mut ours = Vec::new();
        let mut theirs = Vec::new();
        for _ in 0..TURNS {
            ours.push(measure(&self.ours).await.with_context(|| format!("{name}: Dhow"))?);
            if let Some(side) = &self.theirs {
                theirs.push(measure(side).await.with_context(|| format!("{name}: kube-apiserver"))?);
            }
        }
        Ok([ours, theirs])
    }
}

fn print(name: &str, unit: Unit, ours: Vec<f64>, theirs: Vec<f64>) -> anyhow::Result<()> {
    let ours = median(ours).context("it was measured")?;
    let peer = median(theirs).map_or(String::new(), |theirs| {
        format!("   kube-apiserver {}   ratio {:.2}", unit.show(theirs), unit.ratio(ours, theirs))
    });
    figure(name, format!("{}{peer}", unit.show(ours)));
    Ok(())
}

/// The value in the middle; `None` of none.
pub(super) fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_unstable_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}
