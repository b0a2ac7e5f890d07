//! The events of a trial, and their text: `+DELAY ACTION [for DURATION | until served | until check]` on each line.

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::{Parser, ValueEnum};
use dhow_testing::SectorFault;
use std::path::{Component, Path};
use std::time::Duration;

use super::host::{Host, SHOPS, Shop, Target};

/// Longer runs could fill the claims without a fault.
pub(super) const MINUTES_MAX: u64 = 120;

/// Each update takes the next major version, which must stay one digit long.
pub(super) const AGENT_UPDATES_MAX: usize = 9;

/// A list of events, with the deployment that it needs.
#[derive(Clone, Debug)]
pub(super) struct Script {
    pub(super) shops: &'static [Shop],
    pub(super) has_systemd: bool,
    pub(super) events: Vec<Event>,
}

#[derive(Clone, Debug)]
pub(super) struct Event {
    /// The time since the previous event began, or since the previous check ended.
    pub(super) delay: Duration,
    pub(super) action: Action,
    pub(super) length: Length,
    /// The line without its delay.
    pub(super) text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Length {
    Fixed(Duration),
    /// Until each client that should survive the event has been served.
    UntilServed,
    /// Until all other events of its round have ended. The operator does not wait for it.
    UntilCheck,
}

/// A program on every till, which is released in waves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum App {
    /// A server on its own sockets.
    Checkout,
    /// A handler.
    Kiosk,
}

/// The events of a list. A TARGET is a machine, a shop, `shops` or `all`.
#[derive(Clone, Debug, PartialEq, Eq, Parser)]
#[command(name = "", no_binary_name = true, disable_help_flag = true, disable_help_subcommand = true)]
#[command(subcommand_value_name = "EVENT", help_template = "{about}\n\n{subcommands}")]
pub enum Action {
    /// TARGET: loses its power, and with it all unsynced writes
    PowerCut { target: Target },
    /// TARGET: is shut down in order
    Night { target: Target },
    /// TARGET: its service gets SIGKILL
    Kill { target: Target },
    /// TARGET: its service gets SIGSTOP
    Stop { target: Target },
    /// HOST servers|everybody both|inbound|outbound: a machine of the cloud loses these packets
    Partition { host: Host, peers: Peers, direction: Direction },
    /// HOST tcp|udp: a machine of the cloud loses all packets of one protocol
    Block { host: Host, protocol: Protocol },
    /// SHOP down|lossy|slow|flapping|portal|no-udp|modem: a fault of the shop's uplinks
    Uplink { shop: Shop, fault: UplinkFault },
    /// TARGET: its disk is kept full
    FullDisk { target: Target },
    /// TARGET: its disk is kept just over 95 % full
    LowDisk { target: Target },
    /// WORKER slow|hung|hung-syncs|failing-writes|failing-syncs: a fault of the disk with its volumes
    Disk { host: Host, fault: DiskFault },
    /// TARGET +2h|-3d|1970: its clock steps, and steps back at the end
    Clock {
        target: Target,
        #[arg(allow_hyphen_values = true, value_parser = parse_step)]
        step: ClockStep,
    },
    /// TARGET PATH NUMBER: a power cut, and a flipped bit in a file below this path of the data directory
    Flip { target: Target, path: String, number: u64 },
    /// TARGET PATH: a power cut, after which this file of the data directory is empty
    Empty { target: Target, path: String },
    /// DEVICE|SHOP|CONTROL-NODE database|log|idle|copy|image NUMBER [zeroed|flipped|unreadable]: a bad sector
    Damage {
        target: Target,
        part: DamagedPart,
        number: u64,
        #[arg(default_value = "zeroed", value_parser = parse_sector_fault)]
        fault: SectorFault,
    },
    /// DEVICE printer|drawer: every version of its checkout fails each sale; the probe notices only the printer
    Jam {
        host: Host,
        #[arg(value_parser = ["printer", "drawer"])]
        part: String,
    },
    /// DEVICE unread|unanswered: its checkout passes its probe, but does not read requests, or answers no sale
    Hang { host: Host, kind: HangKind },
    /// DEVICE: its checkout answers each sale with status 200, and cuts the body short
    Cut { host: Host },
    /// SHOP: its broker is stopped
    Broker { shop: Shop },
    /// PostgreSQL crashes
    Database,
    /// SHOP: a file fills its replicated claim
    FullClaim { shop: Shop },
    /// SHOP: only local sales go on, so no other write syncs the first device's disk
    Lull { shop: Shop },
    /// checkout[-rebuild|-crash|-errors|-edited|-crash-edited|-adopted|-reverted]|kiosk[-crash|-errors]|gateway[-new-trigger]: a bad one is rolled back at the end
    Release { release: Release },
    /// checkout[-crash]|tills-crash|kiosk[-crash]|web[-password]: a change of settings; a bad one is rolled back at the end
    Configure { change: Change },
    /// good|seamless|exits|hangs|late: a new version of the devices' agents; a bad one is undone at the end
    UpdateAgents { version: AgentVersion },
    /// HOST: `systemctl restart` of its service, which may fail no sale and no ticket
    Restart { host: Host },
    /// All machines go from the binary of --from to the tested one
    Upgrade,
    /// A backup with volumes to S3, and a rehearsal of its restore
    Backup,
    /// All control nodes are lost, and restored from a new backup
    Restore,
    /// HOST: a new machine takes the place of a device or a control node
    Replace { host: Host },
    /// ca|token|encryption: a rotation of this key
    Rotate { key: Key },
    /// COUNT: the second team creates and deletes this many namespaces
    Previews {
        #[arg(value_parser = clap::value_parser!(u32).range(1..=5000))]
        count: u32,
    },
    /// NAME primary|copy NUMBER: a scenario for the workers' replicated volume, with checks of its own
    Scenario { scenario: Scenario, role: Role, number: u64 },
    /// A confirmed order is deleted from PostgreSQL, which the next check must report
    PlantLoss,
    /// Waits until all events have ended and service has returned, and looks for every confirmed write
    Check,
    /// A check, and then the five minutes after which no error may be reported
    Quiet,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Peers {
    Servers,
    Everybody,
}

/// The packets that a partition drops, as seen from the faulty host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Direction {
    Both,
    Inbound,
    Outbound,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Protocol {
    Tcp,
    Udp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum UplinkFault {
    Down,
    Lossy,
    Slow,
    Flapping,
    /// A server that speaks no TLS answers in place of the control nodes.
    Portal,
    NoUdp,
    /// The router's uplink and its routes disappear, and the modem remains.
    Modem,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum HangKind {
    Unread,
    /// To a node, this looks like a long poll that its client cancels.
    Unanswered,
}

/// Reads are not affected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum DiskFault {
    Slow,
    Hung,
    HungSyncs,
    FailingWrites,
    FailingSyncs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockStep {
    Seconds(i64),
    To1970,
}

/// The place of a bad sector. A device's database is the checkout's, and a shop's is its replicated ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum DamagedPart {
    /// It is damaged while the program runs.
    Database,
    /// A control node's or a database's, during a power cut. Without a log, the database is damaged.
    Log,
    /// The same, after ten seconds without a write.
    Idle,
    /// The database in the copy of a shop's ledger.
    Copy,
    /// An unpacked file of a device's checkout.
    Image,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DatabaseFile {
    Database,
    Log,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Release {
    Checkout,
    /// Rebuilds the table to which the sales refer.
    CheckoutRebuild,
    CheckoutCrash,
    /// Passes its probes, and fails every sale.
    CheckoutErrors,
    /// The settings of single tills are edited during these two.
    CheckoutEdited,
    CheckoutCrashEdited,
    /// The control nodes are restored from before the release, and adopt it.
    CheckoutAdopted,
    /// The same, but they roll their own version out.
    CheckoutReverted,
    Kiosk,
    KioskCrash,
    KioskErrors,
    Gateway,
    GatewayNewTrigger,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Change {
    Checkout,
    CheckoutCrash,
    /// A new template of the checkout, with a fatal value in the ConfigMap of each device.
    TillsCrash,
    Kiosk,
    KioskCrash,
    Web,
    WebPassword,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum AgentVersion {
    Good,
    /// A good one that may fail no sale and no ticket.
    Seamless,
    Exits,
    Hangs,
    /// Loses its link some time after each start.
    Late,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Key {
    Ca,
    Token,
    Encryption,
}

/// A fault of a node of the replicated volume, or an operator's action on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    Kill,
    Stop,
    CutOff,
    NoInbound,
    NoOutbound,
    NoTcp,
    NoUdp,
    FullDisk,
    SlowDisk,
    HungDisk,
    HungSyncs,
    FailingWrites,
    FailingSyncs,
    Flurry,
    Rollback,
    LateMount,
    Restore,
    RestorePending,
    DeleteNode,
    DeleteLastCopy,
    RemoveNode,
    RemoveLastCopy,
    Drain,
    DrainLastCopy,
    Promote,
}

/// The node at which a scenario is aimed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Role {
    Primary,
    Copy,
}

impl Script {
    /// Reads a list. Before its events, `shops N` can leave out shops, and `systemd` acts like `--systemd`.
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        let mut script = Self { shops: &SHOPS, has_systemd: false, events: Vec::new() };
        for (index, line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
            let line = line.split('#').next().unwrap_or_default().trim();
            script.add(line).with_context(|| format!("line {}, `{line}`", index + 1))?;
        }
        Ok(script)
    }

    fn add(&mut self, line: &str) -> anyhow::Result<()> {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [] => {}
            ["systemd"] | ["shops", _] if !self.events.is_empty() => bail!("it must come before the first event"),
            ["systemd"] => self.has_systemd = true,
            ["shops", count] => {
                self.shops =
                    count.parse().ok().and_then(|count| SHOPS.get(..count)).context("the number of shops is 0 to 3")?;
            }
            _ => {
                let event = Event::parse(line)?;
                event.action.check(self.shops)?;
                self.events.push(event);
                let round =
                    || self.events.iter().rev().take_while(|it| !matches!(it.action, Action::Check | Action::Quiet));
                ensure!(
                    round().all(|it| it.length != Length::UntilCheck)
                        || round().all(|it| !it.action.is_operation() || it.action.is_rollout()),
                    "of the operator's actions, only rollouts in waves can share a round with a fault `until check`"
                );
                let updates = self.events.iter().filter(|event| matches!(event.action, Action::UpdateAgents { .. }));
                ensure!(updates.count() <= AGENT_UPDATES_MAX, "the limit is {AGENT_UPDATES_MAX} updates of agents");
            }
        }
        Ok(())
    }

    pub(super) fn has(&self, is_wanted: impl Fn(&Action) -> bool) -> bool {
        self.events.iter().any(|event| is_wanted(&event.action))
    }
}

impl Event {
    pub(super) fn parse(line: &str) -> anyhow::Result<Self> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let delay = words.first().and_then(|word| word.strip_prefix('+'));
        let delay = parse_duration(delay.context("an event starts with its delay, such as `+5s`")?)?;
        let (action, length) = match &words[1..] {
            [action @ .., "for", time] => (action, Some(Length::Fixed(parse_duration(time)?))),
            [action @ .., "until", "served"] => (action, Some(Length::UntilServed)),
            [action @ .., "until", "check"] => (action, Some(Length::UntilCheck)),
            action => (action, None),
        };
        let action = Action::try_parse_from(action).map_err(|error| {
            let text = error.to_string();
            let reason: Vec<&str> = text.lines().take_while(|line| !line.is_empty()).map(str::trim).collect();
            anyhow!("{}; `cargo xtask trial --help` lists the events", reason.join(" ").trim_start_matches("error: "))
        })?;
        ensure!(
            length.is_some() || !action.lasts(),
            "it needs a length: `for DURATION`, `until served` or `until check`"
        );
        ensure!(length.is_none() || action.lasts(), "it takes no length");
        let may_stay = matches!(
            action,
            Action::Jam { .. } | Action::Night { target: Target::Shop(_) | Target::Host(Host::Device(..)) }
        );
        ensure!(
            may_stay || length != Some(Length::UntilCheck),
            "only `jam`, and `night` of a shop or device, can last `until check`"
        );
        let length = length.unwrap_or(Length::Fixed(Duration::ZERO));
        let is_short = |time: Duration| time <= Duration::from_secs(MINUTES_MAX * 60);
        ensure!(is_short(delay) && length.fixed().is_none_or(is_short), "the limit is {MINUTES_MAX} minutes");
        Ok(Self { delay, action, length, text: words[1..].join(" ") })
    }

    pub(super) fn line(&self) -> String {
        format!("+{}s {}", self.delay.as_secs(), self.text)
    }
}

impl App {
    /// Returns the name of its Helm release and its DaemonSet.
    pub(super) fn name(self) -> &'static str {
        if self == App::Checkout { "checkout" } else { "kiosk" }
    }

    pub(super) fn host_port(self) -> u16 {
        if self == App::Checkout { 8084 } else { 8081 }
    }
}

impl AgentVersion {
    pub(super) fn is_good(self) -> bool {
        matches!(self, AgentVersion::Good | AgentVersion::Seamless)
    }
}

impl Length {
    pub(super) fn fixed(self) -> Option<Duration> {
        if let Length::Fixed(time) = self { Some(time) } else { None }
    }
}

impl Action {
    /// Returns true for the actions of a person, who does one thing at a time.
    pub(super) fn is_operation(&self) -> bool {
        use Action::*;
        matches!(self, Release { .. } | Configure { .. } | UpdateAgents { .. } | Upgrade | Backup | Restore)
            || matches!(self, Replace { .. } | Rotate { .. } | Previews { .. } | Scenario { .. } | Damage { .. })
            || matches!(self, Restart { .. })
    }

    /// Returns true for a version that goes out in waves.
    pub(super) fn is_rollout(&self) -> bool {
        (self.app().is_some() && !self.restores_midway()) || matches!(self, Action::UpdateAgents { .. })
    }

    /// Returns true for a release during which the control nodes are restored.
    pub(super) fn restores_midway(&self) -> bool {
        matches!(self, Action::Release { release: Release::CheckoutAdopted | Release::CheckoutReverted })
    }

    /// Returns true for a planned restart in which requests wait at the machine's ports.
    pub(super) fn keeps_sockets(&self) -> bool {
        matches!(self, Action::Restart { .. } | Action::UpdateAgents { version: AgentVersion::Seamless })
    }

    /// Returns the device whose checkout it breaks, and the name of the fault for that program.
    pub(super) fn checkout_fault(&self) -> Option<(Host, &str)> {
        match self {
            Action::Jam { host, part } => Some((*host, part)),
            Action::Hang { host, kind: HangKind::Unread } => Some((*host, "reading")),
            Action::Hang { host, kind: HangKind::Unanswered } => Some((*host, "answer")),
            Action::Cut { host } => Some((*host, "body")),
            _ => None,
        }
    }

    /// Returns the program of which it releases a version.
    pub(super) fn app(&self) -> Option<App> {
        match self {
            Action::Release { release: Release::Gateway | Release::GatewayNewTrigger }
            | Action::Configure { change: Change::Web | Change::WebPassword } => None,
            Action::Release { release: Release::Kiosk | Release::KioskCrash | Release::KioskErrors }
            | Action::Configure { change: Change::Kiosk | Change::KioskCrash } => Some(App::Kiosk),
            Action::Release { .. } | Action::Configure { .. } => Some(App::Checkout),
            _ => None,
        }
    }

    /// Returns the chart's value that makes this release or change a bad one.
    pub(super) fn defect(&self) -> Option<&'static str> {
        match self {
            Action::Release {
                release: Release::CheckoutCrash | Release::CheckoutCrashEdited | Release::KioskCrash,
            } => Some("defect=crash"),
            Action::Release { release: Release::CheckoutErrors | Release::KioskErrors } => Some("defect=errors"),
            Action::Configure { change: Change::CheckoutCrash | Change::KioskCrash } => Some("setting=crash"),
            Action::Configure { change: Change::TillsCrash } => Some("tillSetting=crash"),
            Action::Configure { change: Change::WebPassword } => Some("password=outdated"),
            _ => None,
        }
    }

    /// Returns true for the events of a healthy day, which must page nobody.
    pub(super) fn is_routine(&self) -> bool {
        match self {
            Action::Release { .. } | Action::Configure { .. } => self.defect().is_none() && !self.restores_midway(),
            Action::UpdateAgents { version } => version.is_good(),
            Action::Night { target } => matches!(target, Target::Shop(_) | Target::Shops),
            _ => {
                matches!(self, Action::Backup | Action::Lull { .. } | Action::Previews { .. } | Action::Restart { .. })
            }
        }
    }

    pub(super) fn needs_checkout(&self) -> bool {
        self.app() == Some(App::Checkout)
            || self.checkout_fault().is_some()
            || matches!(self, Action::Damage { target: Target::Host(Host::Device(..)), .. })
    }

    /// Returns the machines on which it can make a sector unreadable.
    pub(super) fn needs_flash(&self) -> Option<Target> {
        if let Action::Damage { target, fault: SectorFault::Unreadable, .. } = self { Some(*target) } else { None }
    }

    /// Returns true if the workers need a disk of their own for volumes.
    pub(super) fn needs_volume_disks(&self) -> bool {
        matches!(self, Action::Disk { .. } | Action::Scenario { .. })
    }

    pub(super) fn needs_s3(&self) -> bool {
        match self {
            Action::Damage { target: Target::Host(Host::Server(_)), .. } => false,
            Action::Damage { part, .. } => !matches!(part, DamagedPart::Copy | DamagedPart::Image),
            Action::Backup | Action::Restore | Action::Replace { host: Host::Device(..) } => true,
            _ => self.restores_midway(),
        }
    }

    fn lasts(&self) -> bool {
        match self {
            Action::Check | Action::Quiet | Action::PlantLoss => false,
            Action::Replace { .. } | Action::Scenario { .. } => true,
            Action::UpdateAgents { version } => !version.is_good(),
            _ => !self.is_operation() || self.defect().is_some(),
        }
    }

    /// Refuses an action that is impossible with these shops.
    fn check(&self, shops: &[Shop]) -> anyhow::Result<()> {
        use Action::*;
        let target = match self {
            Partition { host, .. } | Block { host, .. } if host.shop().is_some() => bail!("use `uplink` for a device"),
            Disk { host: Host::Server(_) | Host::Device(..), .. } => bail!("only a worker has this disk"),
            Replace { host: Host::Worker(_) } => bail!("only a device or a control node can be replaced"),
            Uplink { shop, fault: UplinkFault::Modem } if shop.has_proxy() => bail!("{shop} has no modem"),
            Flip { path, .. } | Empty { path, .. }
                if !Path::new(path).components().all(|part| matches!(part, Component::Normal(_))) =>
            {
                bail!("the path must be relative to the data directory, and stay in it")
            }
            PowerCut { target } | Night { target } | Kill { target } | Stop { target } | FullDisk { target } => *target,
            LowDisk { target } | Clock { target, .. } | Flip { target, .. } | Empty { target, .. } => *target,
            Uplink { shop, .. } | Broker { shop } | FullClaim { shop } | Lull { shop } => Target::Shop(*shop),
            Damage { target, part, .. } => match (target, part) {
                (Target::Shop(_), DamagedPart::Image) => bail!("name one device for `image`"),
                (Target::Host(Host::Device(..)), DamagedPart::Copy) => bail!("name a shop for `copy`"),
                (Target::Shop(_) | Target::Host(Host::Device(..)), _) => *target,
                (Target::Host(Host::Server(_)), DamagedPart::Log) => *target,
                _ => bail!("name one device or one shop, or a control node with `log`"),
            },
            Jam { host, .. } if host.shop().is_none() => bail!("only a device has these parts"),
            Hang { host, .. } | Cut { host } if host.shop().is_none() => bail!("only a device has a checkout"),
            Replace { host } | Jam { host, .. } | Hang { host, .. } | Cut { host } | Restart { host } => {
                Target::Host(*host)
            }
            Release { .. } | UpdateAgents { .. } => Target::Shops,
            Configure { .. } if self.app().is_some() => Target::Shops,
            _ => Target::All,
        };
        ensure!(Host::all(shops).any(|host| target.includes(host)), "it needs more than `shops {}`", shops.len());
        Ok(())
    }
}

fn parse_duration(text: &str) -> anyhow::Result<Duration> {
    let units = [('s', 1), ('m', 60), ('h', 3600), ('d', 86_400)];
    let seconds =
        units.iter().find_map(|(unit, size)| Some(u64::from(text.strip_suffix(*unit)?.parse::<u32>().ok()?) * size));
    seconds.map(Duration::from_secs).with_context(|| format!("`{text}` is not a duration, such as 30s, 5m, 2h or 3d"))
}

fn parse_sector_fault(text: &str) -> anyhow::Result<SectorFault> {
    match text {
        "zeroed" => Ok(SectorFault::Zeroed),
        "flipped" => Ok(SectorFault::Flipped),
        "unreadable" => Ok(SectorFault::Unreadable),
        _ => bail!("a sector is `zeroed`, `flipped` or `unreadable`"),
    }
}

fn parse_step(text: &str) -> anyhow::Result<ClockStep> {
    let seconds = |text| parse_duration(text).map(|time| time.as_secs().cast_signed());
    match (text.strip_prefix('+'), text.strip_prefix('-')) {
        (Some(time), _) => Ok(ClockStep::Seconds(seconds(time)?)),
        (_, Some(time)) => Ok(ClockStep::Seconds(-seconds(time)?)),
        _ if text == "1970" => Ok(ClockStep::To1970),
        _ => bail!("a step starts with + or -, or is 1970"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_read_as_people_save_it() {
        let text = "\u{feff}shops 1\r\nsystemd\r\n\r\n# late\r\n+1m\tclock  till-a2 -3d for 90s # back\r\n+0s check";
        let script = Script::parse(text).unwrap();
        assert_eq!((script.shops.len(), script.has_systemd), (1, true));
        let lines: Vec<String> = script.events.iter().map(Event::line).collect();
        assert_eq!(lines, ["+60s clock till-a2 -3d for 90s", "+0s check"]);
        let target = Target::Host(SHOPS[0].devices()[1]);
        assert_eq!(script.events[0].action, Action::Clock { target, step: ClockStep::Seconds(-259_200) });
    }

    #[test]
    fn a_bad_line_is_named_with_its_remedy() {
        for (text, expected) in [
            ("power-cut all for 1s", "line 1, `power-cut all for 1s`: an event starts with its delay"),
            ("\n+1s power-cut all", "line 2, `+1s power-cut all`: it needs a length"),
            ("+1s backup for 1s", "it takes no length"),
            ("+1s", "lists the events"),
            ("+1s explode all for 1s", "unrecognized subcommand 'explode'"),
            ("+1s kill till-d1 for 1s", "the machines are"),
            ("+1s uplink shop-a wet for 1s", "possible values: down"),
            ("+1 check", "`1` is not a duration"),
            ("+3h check", "the limit is 120 minutes"),
            ("+1s flip all ../x 1 for 1s", "stay in it"),
            ("+1s empty all /etc/passwd for 1s", "stay in it"),
            ("+1s uplink shop-c modem for 1s", "no modem"),
            ("shops 1\n+1s night shop-b for 1s", "more than `shops 1`"),
            ("+1s damage worker-1 log 1", "one device or one shop"),
            ("+1s damage control-1 image 1", "a control node with `log`"),
            ("+1s damage till-a1 copy 1", "name a shop"),
            ("+1s damage shop-a image 1", "name one device"),
            ("+1s damage shop-a log 1 wet", "`flipped` or `unreadable`"),
            ("+1s jam control-1 printer for 1s", "only a device"),
            ("+1s cut worker-1 for 1s", "only a device"),
            ("+1s hang till-a1 for 1s", "<KIND>"),
            ("+1s restart till-a1 for 1s", "it takes no length"),
            ("+1s release kiosk-crash until check", "only `jam`, and `night`"),
            ("+1s night shop-a until check\n+1s backup", "only rollouts in waves"),
            ("shops 4", "the number of shops is 0 to 3"),
            ("+1s check\nshops 1", "before the first event"),
            (&"+1s update-agents good\n".repeat(10), "line 10"),
        ] {
            let error = format!("{:#}", Script::parse(text).unwrap_err());
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
