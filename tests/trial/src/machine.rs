//! One machine: its disk, clock and power, and the supervisor of its `dhow` service.
//!
//! Without systemd, the trial is the supervisor. In both cases the disk is `/var/lib`, and each boot has a PID
//! namespace and a boot ID of its own. Events may overlap, so each condition is a count.

mod files;
mod sectors;

use anyhow::{Context as _, bail, ensure};
use dhow_testing::{Dhow, Disk, FileSystem, Namespace, ProcessTree, Systemd, SystemdFiles};
use parking_lot::Mutex;
use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

pub(super) use files::{find_database, read_files};
pub(super) use sectors::{BadSector, has_data, is_database};

use super::event::DiskFault;
use super::failing_disk::FailingDisk;
use super::host::{Host, ROUTER, Shop};
use super::judge::LATE_FAILURE;
use super::releases::{LATE_MARK, Releases, SHARED};
use crate::signed_release::Build;

/// Room for four versions of an unoptimized agent. Only what is written uses the real disk.
const DISK_MIB: u64 = 3072;
const VOLUMES_MIB: u64 = 512;

const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// As `RestartSec` of the control node's unit.
const RESTART_DELAY: Duration = Duration::from_secs(2);

/// Gives a service without systemd the same paths as one with it.
const MOUNTS: &str = r#"mount -n -t tmpfs none /dev/shm; mount -n -t tmpfs none /run
mkdir "$SHARED_AT"; mount -n --bind "$SHARED" "$SHARED_AT"
mount -n --bind "$BOOT_ID" /proc/sys/kernel/random/boot_id
[ -z "$VOLUMES" ] || mount -n --bind -o X-mount.mkdir "$VOLUMES" "$DATA/dhow-agent/volumes"
mount -n --rbind "$DATA" /var/lib"#;

/// The settings of the service.
#[derive(Clone)]
pub(super) struct Service {
    pub(super) build: Build,
    /// The control node that an agent joins.
    pub(super) server: Option<String>,
    pub(super) token: Option<String>,
    pub(super) flags: String,
}

pub struct Machine {
    // The processes end before their disks and their namespace.
    state: Mutex<State>,
    disk: Disk,
    /// If this disk exists, faults of a disk apply only to it.
    volumes: Option<Disk>,
    pub namespace: Arc<Namespace>,
    host: Host,
    dir: PathBuf,
    releases: Arc<Releases>,
    systemd_root: Option<PathBuf>,
}

#[derive(Default)]
struct State {
    service: Option<Service>,
    /// The service without systemd, with the control of its volumes' disk.
    process: Option<(ProcessTree, Option<FailingDisk>)>,
    systemd: Option<Systemd>,
    /// The main process of the unit, until the trial ends it.
    main: Option<u32>,
    /// The number of events that keep the power off, and the service stopped.
    unpowered: usize,
    stopped: usize,
    /// The free bytes that each event leaves on the disk.
    spared: Vec<u64>,
    clock_offset_s: i64,
    /// The time at which the service exited by itself.
    exited: Option<Instant>,
    /// The process of a version that loses its link, since when it runs, and whether the link is cut.
    late: Option<(u32, Instant)>,
    late_rules: String,
}

/// The parts of a new machine that differ between runs.
pub(super) struct Hardware {
    pub(super) file_system: FileSystem,
    pub(super) has_volume_disk: bool,
    /// Its sectors can be unreadable.
    pub(super) has_flash: bool,
    pub(super) systemd_root: Option<PathBuf>,
}

impl Machine {
    /// Creates a machine that is switched on, and has no service yet.
    pub(super) fn create(host: Host, run: &Path, releases: Arc<Releases>, parts: Hardware) -> anyhow::Result<Self> {
        let (dir, namespace) = (run.join(host.to_string()), Arc::new(Namespace::with_mounts()?));
        let create = if parts.has_flash { Disk::create_flash } else { Disk::create };
        let disk = |name: &str, mib| create(namespace.clone(), &dir.join(name), parts.file_system, mib);
        let (disk, volumes) = (disk("disk", DISK_MIB)?, parts.has_volume_disk.then(|| disk("volumes", VOLUMES_MIB)));
        let (state, volumes, systemd_root) = (Mutex::default(), volumes.transpose()?, parts.systemd_root);
        let machine = Self { state, disk, volumes, namespace, host, dir, releases, systemd_root };
        fs::create_dir(machine.dir.join("log"))?;
        machine.step_clock(0)?;
        machine.reset_system()?;
        machine.boot(&mut machine.state.lock())?;
        Ok(machine)
    }

    /// Installs or changes the service, and starts it.
    pub(super) fn install(&self, service: Service) -> anyhow::Result<()> {
        let mut state = self.state.lock();
        ensure!(state.unpowered == 0, "{} is switched off", self.host);
        self.end_service(&mut state, libc::SIGTERM)?;
        if let Some(systemd) = &state.systemd {
            let token = format!("DHOW_TOKEN={}", service.token.as_deref().unwrap_or_default());
            let folder = self.releases.on_machines(self.releases.folder(&service.build.version));
            let role = service.server.as_ref().map_or("--control".to_owned(), |url| format!("--agent --server {url}"));
            let (key, flags) = (self.releases.key(), &service.flags);
            let line =
                format!("env {token} sh {SHARED}/install.sh --from {folder} --key {key} --full {role} -- {flags}");
            systemd.run(&line.split(' ').collect::<Vec<_>>()).with_context(|| format!("installing {}", self.host))?;
        }
        (state.service, state.stopped) = (Some(service), 0);
        self.start_service(&mut state)
    }

    pub(super) fn service(&self) -> anyhow::Result<Service> {
        self.state.lock().service.clone().with_context(|| format!("{} has no service", self.host))
    }

    /// Stops the service until [`Self::start`], with SIGKILL or SIGTERM.
    pub(super) fn stop(&self, signal: i32) -> anyhow::Result<()> {
        let mut state = self.state.lock();
        state.stopped += 1;
        self.end_service(&mut state, signal)
    }

    pub(super) fn start(&self) -> anyhow::Result<()> {
        let mut state = self.state.lock();
        state.stopped = state.stopped.saturating_sub(1);
        self.start_service(&mut state)
    }

    /// Restarts the service as an operator does, and waits until systemd has started the new process.
    pub(super) fn restart(&self) -> anyhow::Result<()> {
        let mut state = self.state.lock();
        ensure!(state.stopped == 0, "the service of {} is stopped", self.host);
        state.main = None;
        let systemd = state.systemd.as_ref().with_context(|| format!("{} is switched off", self.host))?;
        systemd.run(&["systemctl", "restart", self.unit()])?;
        Ok(())
    }

    /// Sends a signal to the processes of the service, if it runs.
    pub(super) fn signal(&self, signal: i32) {
        self.state.lock().tree().inspect(|tree| tree.signal(signal, is_service));
    }

    /// Freezes the machine, so that a power cut can hit several at the same time.
    pub(super) fn freeze(&self) {
        self.state.lock().tree().inspect(|tree| tree.signal(libc::SIGSTOP, |_| true));
    }

    /// Switches the machine off until [`Self::power_on`]. Its unsynced writes are lost.
    pub(super) fn cut_power(&self) -> anyhow::Result<()> {
        self.power_off(|state| {
            state.tree().inspect(|tree| tree.signal(libc::SIGSTOP, |_| true));
            self.silence()?;
            Ok(self.disks().try_for_each(Disk::cut_power)?)
        })
    }

    /// Switches the machine off in order, until [`Self::power_on`].
    pub(super) fn shut_down(&self) -> anyhow::Result<()> {
        self.power_off(|state| {
            state.tree().inspect(|tree| tree.signal(libc::SIGCONT, |_| true));
            state.systemd.take().map_or(Ok(()), Systemd::shut_down)?;
            self.end_service(state, libc::SIGTERM).and_then(|()| self.silence())
        })
    }

    pub(super) fn power_on(&self) -> anyhow::Result<()> {
        let mut state = self.state.lock();
        state.unpowered -= 1;
        if state.unpowered == 0 { self.boot(&mut state) } else { Ok(()) }
    }

    /// Makes a machine that is switched off a new one, with an empty disk and no service.
    pub(super) fn replace(&self) -> anyhow::Result<()> {
        let mut state = self.state.lock();
        ensure!(state.unpowered > 0, "{} is running", self.host);
        state.service = None;
        self.disk.unmount().and_then(|()| self.disk.format()).and_then(|()| self.disk.mount())?;
        self.reset_system()
    }

    pub(super) fn step_clock(&self, seconds: i64) -> anyhow::Result<()> {
        let mut state = self.state.lock();
        state.clock_offset_s += seconds;
        // Steps add up, but no clock shows a time before 1970.
        let offset = state.clock_offset_s.max(10 - SystemTime::UNIX_EPOCH.elapsed()?.as_secs().cast_signed());
        // The service must never read a partly written file.
        let file = self.releases.dir.join(format!("clock-{}", self.host));
        fs::write(file.with_extension("new"), format!("{offset:+}\n"))?;
        fs::rename(file.with_extension("new"), file).context("setting a clock")
    }

    /// Returns the free bytes just below the default threshold of evictions, which a growing claim passes one day.
    pub(super) fn low_space(&self) -> anyhow::Result<u64> {
        let _mounted = self.state.lock();
        Ok(self.faulty_disk().space()?.capacity / 20 - 8192)
    }

    /// Keeps the disk filled but for these bytes, until [`Self::free_disk`].
    pub(super) fn fill_disk(&self, spared: u64) -> anyhow::Result<()> {
        let mut state = self.state.lock();
        state.spared.push(spared);
        Ok(self.faulty_disk().fill(spared)?)
    }

    pub(super) fn free_disk(&self, spared: u64) -> anyhow::Result<()> {
        let mut state = self.state.lock();
        let at = state.spared.iter().position(|bytes| *bytes == spared).context("the disk was not filled")?;
        state.spared.remove(at);
        if state.spared.is_empty() { Ok(self.faulty_disk().free()?) } else { Ok(()) }
    }

    pub(super) fn set_disk_fault(&self, fault: Option<DiskFault>) -> anyhow::Result<()> {
        self.state.lock().process.as_ref().and_then(|(_, disk)| disk.as_ref()).map_or(Ok(()), |disk| disk.set(fault))
    }

    /// Keeps up faults, and restarts a service that has exited by itself. Returns a description of that exit.
    pub(super) fn tend(&self, has_late_version: bool) -> anyhow::Result<Option<String>> {
        let Some(mut state) = self.state.try_lock() else { return Ok(None) };
        // The program that has filled a disk takes what the service frees.
        if let Some(spared) = state.spared.iter().min() {
            self.faulty_disk().fill(*spared)?;
        }
        if has_late_version {
            self.cut_late_link(&mut state)?;
        }
        if let Some(status) = state.process.as_mut().map(|(tree, _)| tree.exit_status()).transpose()?.flatten() {
            (state.process, state.exited) = (None, Some(Instant::now()));
            return Ok(Some(format!("{status}: {}", self.log().lines().last().unwrap_or_default())));
        }
        if state.main.take_if(|id| !is_service(*id)).is_some() {
            return Ok(Some(format!("under systemd: {}", self.log().lines().last().unwrap_or_default())));
        }
        if state.main.is_none()
            && state.service.is_some()
            && let Some(systemd) = &state.systemd
        {
            state.main =
                systemd.tree.members().into_iter().find(|id| is_service(*id) && !parent(*id).is_some_and(is_service));
        }
        if state.exited.take_if(|time| time.elapsed() >= RESTART_DELAY).is_some() {
            self.start_service(&mut state)?;
        }
        Ok(None)
    }

    /// Returns the IDs of the service's processes.
    pub(super) fn processes(&self) -> Vec<u32> {
        self.state.lock().tree().map(ProcessTree::members).into_iter().flatten().filter(|id| is_service(*id)).collect()
    }

    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.dir.join("log/dhow.log")).unwrap_or_default()).into_owned()
    }

    fn power_off(&self, stop: impl FnOnce(&mut State) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let mut state = self.state.lock();
        state.unpowered += 1;
        if state.unpowered > 1 {
            return Ok(());
        }
        stop(&mut state).with_context(|| format!("switching {} off", self.host))?;
        (state.process, state.systemd, state.main) = (None, None, None);
        Ok(self.disks().try_for_each(|disk| disk.unmount().and_then(|()| disk.mount()))?)
    }

    /// A machine without power neither closes nor refuses connections.
    fn silence(&self) -> anyhow::Result<()> {
        Ok(self.namespace.replace_table("power", "type filter hook output priority filter; policy drop;")?)
    }

    fn boot(&self, state: &mut State) -> anyhow::Result<()> {
        fs::write(self.dir.join("boot-id"), fs::read("/proc/sys/kernel/random/uuid")?)?;
        self.namespace.replace_table("power", "")?;
        if let Some(files) = self.systemd_files() {
            state.systemd =
                Some(Systemd::boot(&self.namespace, &files).with_context(|| format!("booting {}", self.host))?);
        }
        if state.stopped > 0 { self.end_service(state, libc::SIGKILL) } else { self.start_service(state) }
    }

    fn start_service(&self, state: &mut State) -> anyhow::Result<()> {
        let Some(service) = state.service.as_ref().filter(|_| state.unpowered == 0 && state.stopped == 0) else {
            return Ok(());
        };
        if let Some(systemd) = &state.systemd {
            // The judge's clients notice a unit that fails.
            let _started = systemd.run(&["systemctl", "start", "--no-block", self.unit()]);
        } else if state.process.is_none() {
            state.process = Some(self.spawn(service).with_context(|| format!("starting {}", self.host))?);
        }
        Ok(())
    }

    fn end_service(&self, state: &mut State, signal: i32) -> anyhow::Result<()> {
        state.main = None;
        state
            .tree()
            .inspect(|tree| tree.signal(if signal == libc::SIGKILL { signal } else { libc::SIGCONT }, is_service));
        if let Some(systemd) = state.systemd.as_ref().filter(|_| state.service.is_some()) {
            systemd.run(&["systemctl", "stop", self.unit()])?;
        }
        // Like systemd, this kills a service that does not stop.
        let _stopped = state.process.take().map(|(mut tree, _disk)| tree.stop(signal, STOP_TIMEOUT));
        Ok(())
    }

    fn spawn(&self, service: &Service) -> anyhow::Result<(ProcessTree, Option<FailingDisk>)> {
        let role = match (&service.server, self.host.shop()) {
            (None, _) => "server".to_owned(),
            (Some(url), None) => format!("agent --server {url}"),
            (Some(url), Some(_)) => format!("agent --server {url} --update-key {}", self.releases.key()),
        };
        let dhow = Dhow::new(self.releases.on_machines(&service.build.path));
        let dhow = dhow.wrapped(["env".to_owned()].into_iter().chain(self.environment()));
        let dhow = dhow.wrapped(ProcessTree::wrapper(MOUNTS)).inside(&self.namespace);
        let data = Path::new("/var/lib").join(self.data_name());
        let mut command = dhow.launch(format!("{role} {}", service.flags).split(' '), &data).command;
        command.env("SHARED", &self.releases.dir).env("SHARED_AT", SHARED).env("DATA", self.disk.mount_point());
        command.env("BOOT_ID", self.dir.join("boot-id")).env("HOME", &data);
        command.envs(self.volumes.as_ref().map(|disk| ("VOLUMES", disk.mount_point())));
        command.envs(service.token.as_ref().map(|token| ("DHOW_TOKEN", token)));
        let log = File::options().create(true).append(true).open(self.dir.join("log/dhow.log"))?;
        // A stopped process in the run's process group would get SIGHUP when the shell that started the run exits.
        command.process_group(0).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        if self.volumes.is_none() {
            return Ok((ProcessTree::spawn(command)?, None));
        }
        FailingDisk::spawn(command, data.join("volumes")).map(|(disk, child)| (child.into(), Some(disk)))
    }

    /// Setting a real clock changes neither the monotonic clock nor the times of existing files.
    fn environment(&self) -> Vec<String> {
        let level = std::env::var("DHOW_LOG").unwrap_or_else(|_| "info".to_owned());
        let clock = format!("LD_PRELOAD={SHARED}/faketime.so FAKETIME_TIMESTAMP_FILE={SHARED}/clock-{}", self.host);
        let fixed = "FAKETIME_CACHE_DURATION=1 FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1 RUST_BACKTRACE=1";
        let proxy = self.host.shop().is_some_and(Shop::has_proxy).then(|| format!("HTTPS_PROXY=http://{ROUTER}:3128"));
        clock
            .split(' ')
            .chain(fixed.split(' '))
            .map(str::to_owned)
            .chain([format!("DHOW_LOG={level}")])
            .chain(proxy)
            .collect()
    }

    /// Gives the units this machine's clock and log file. Everything else about them is what the release ships.
    fn reset_system(&self) -> anyhow::Result<()> {
        let Some(files) = self.systemd_files() else { return Ok(()) };
        Systemd::reset(&files)?;
        let dir = self.dir.join(format!("etc/systemd/system/{}.d", self.unit()));
        let settings = format!(
            "[Service]\nEnvironment={}\nStandardOutput=append:/var/log/dhow.log\n",
            self.environment().join(" ")
        );
        Ok(fs::create_dir(&dir).and_then(|()| fs::write(dir.join("trial.conf"), settings))?)
    }

    fn systemd_files(&self) -> Option<SystemdFiles> {
        Some(SystemdFiles {
            root: self.systemd_root.clone()?,
            state: self.dir.clone(),
            data: self.disk.mount_point().to_owned(),
            shared: (self.releases.dir.clone(), SHARED),
            boot_id: self.dir.join("boot-id"),
        })
    }

    fn cut_late_link(&self, state: &mut State) -> anyhow::Result<()> {
        let is_late = |id: &u32| is_service(*id) && read_words(*id, "environ").iter().any(|word| word == LATE_MARK);
        let process = state.tree().and_then(|tree| tree.members().into_iter().filter(is_late).min());
        state.late = process.map(|id| state.late.filter(|(known, _)| *known == id).unwrap_or((id, Instant::now())));
        let is_cut = state.late.is_some_and(|(_, since)| since.elapsed() >= LATE_FAILURE);
        // The defect is in the late version, so another that the starter tries beside it gets through.
        let is_probe = |id: &u32| read_words(*id, "environ").iter().any(|word| word.starts_with("DHOW_PROBE="));
        let probes = state.tree().filter(|_| is_cut).into_iter().flat_map(|tree| tree.members()).filter(is_probe);
        let allowed = probes.flat_map(tcp_ports).map(|port| format!("tcp dport {port} accept; "));
        let rules: String = allowed.chain(is_cut.then(|| "th sport { 6443, 3128 } drop;".to_owned())).collect();
        if std::mem::replace(&mut state.late_rules, rules.clone()) != rules {
            self.namespace.replace_table("late", &format!("type filter hook input priority filter; {rules}"))?;
        }
        Ok(())
    }

    fn disks(&self) -> impl Iterator<Item = &Disk> {
        [&self.disk].into_iter().chain(&self.volumes)
    }

    fn faulty_disk(&self) -> &Disk {
        self.volumes.as_ref().unwrap_or(&self.disk)
    }

    fn volume_disk(&self) -> anyhow::Result<&Disk> {
        let Some(disk) = &self.volumes else { bail!("the volumes of {} have no disk of their own", self.host) };
        Ok(disk)
    }

    fn unit(&self) -> &'static str {
        if self.host.is_server() { "dhow-server.service" } else { "dhow-agent.service" }
    }

    fn data_name(&self) -> &'static str {
        if self.host.is_server() { "dhow" } else { "dhow-agent" }
    }
}

impl State {
    fn tree(&self) -> Option<&ProcessTree> {
        self.systemd.as_ref().map(|systemd| &systemd.tree).or(self.process.as_ref().map(|(tree, _)| tree))
    }
}

fn is_service(process: u32) -> bool {
    read_words(process, "cmdline").iter().any(|word| word == "--data-dir")
}

fn parent(process: u32) -> Option<u32> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("PPid:")?.trim().parse().ok())
}

/// Returns the local ports of a process's TCP sockets.
fn tcp_ports(process: u32) -> Vec<u16> {
    let files = fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
    let own: Vec<_> = files.filter_map(|file| fs::read_link(file.path()).ok()).collect();
    let table = fs::read_to_string(format!("/proc/{process}/net/tcp")).unwrap_or_default();
    let port = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        own.contains(&format!("socket:[{}]", fields.get(9)?).into()).then_some(())?;
        u16::from_str_radix(fields.get(1)?.split_once(':')?.1, 16).ok()
    };
    table.lines().filter_map(port).collect()
}

fn read_words(process: u32, file: &str) -> Vec<String> {
    let bytes = fs::read(format!("/proc/{process}/{file}")).unwrap_or_default();
    String::from_utf8_lossy(&bytes).split('\0').map(str::to_owned).collect()
}
