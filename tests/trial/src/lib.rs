//! Runs a whole deployment under faults and an operator's actions, and judges it by what its users get.
//!
//! These parts are pure: [`event`] has the events and their text, [`plan`] derives them from a seed, [`expectation`]
//! says what each client may expect, [`judge`] and [`writes`] apply the rules, and [`known`] recognizes known failures.
//! [`testbed`] connects the [`machine`]s, the [`network`] and the [`peers`], and injects faults. [`run`] plays the
//! events while the [`clients`] work. The [`operator`] installs and changes the deployment; [`volumes`] has scenarios.
//!
//! **Invariants.** The real machine's network, mounts and clock never change. No process, namespace, mount or loop
//! device outlives the run, however it ends. The judge asks Dhow's status only to judge that status.

mod api;
mod checkout;
mod clients;
mod event;
mod expectation;
mod failing_disk;
mod gateway;
mod host;
mod journal;
mod judge;
mod known;
mod machine;
mod network;
mod operator;
mod options;
mod peers;
mod plan;
mod prometheus;
mod releases;
mod report;
mod run;
mod setup;
pub mod signed_release;
mod testbed;
mod volumes;
mod writes;

use anyhow::{Context as _, bail, ensure};
use dhow_testing::{Disk, Missing, Namespace, ServerKind, Systemd, cargo, require_programs, tool};
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub use api::{Api, CONFIG_MAPS, MEMBERS};
pub use event::{Action, Direction, Peers};
use event::{Event, Release, Script};
pub use host::{Host, SERVERS, Target, WORKERS};
use journal::Journal;
use known::KnownFailure;
pub use options::{ChaosOptions, Conditions, Options};
use plan::{Plan, Preset};
use report::Report;
use run::Trial;
pub use setup::poll;
pub use testbed::{Config, Testbed};

/// A run of this length ends with its closing round and five quiet minutes.
const QUIET_MINUTES_MIN: u64 = 10;

type Say<'a> = &'a (dyn Fn(&str) + Sync);

/// The events of one run.
struct Program {
    /// Names the run, such as "seed 1".
    title: String,
    /// All events that the run may play.
    script: Script,
    /// No round begins after this time, except the first few.
    limit: Option<(Duration, usize)>,
    /// The script's last round is played even after that time.
    has_closing: bool,
}

/// Runs `cargo xtask trial`.
pub fn run(options: &Options, say: impl Fn(&str) + Sync) -> anyhow::Result<String> {
    let (known, conditions) = (read_known()?, &options.conditions);
    if let Some(names) = &options.known {
        return replay_known(names, &known, conditions, &say);
    }
    let program = match (&options.replay, options.seed, options.minutes) {
        (Some(file), ..) => {
            let name = file.file_stem().unwrap_or_default().display();
            let text = fs::read_to_string(file).with_context(|| format!("reading `{}`", file.display()))?;
            Program::replay(format!("replay {name}"), &text).with_context(|| format!("in `{}`", file.display()))?
        }
        (_, Some(seed), Some(minutes)) => {
            Program::of(&Preset::Whole { upgrades: conditions.from.is_some() }, seed, minutes)?
        }
        _ => bail!("pass --seed and --minutes, or --replay, or --known"),
    };
    play(program, conditions, &say)?.verdict(&known, None)
}

/// Runs `cargo xtask chaos`, whose modes are presets of the trial.
pub fn chaos(options: &ChaosOptions, say: impl Fn(&str) + Sync) -> anyhow::Result<String> {
    let preset = match (&options.site, options.volumes) {
        (Some(faults), _) => Preset::Site(faults.clone()),
        (None, true) => Preset::Volumes { only: options.only.clone(), target: options.target },
        (None, false) => Preset::Cloud,
    };
    let conditions = Conditions { binary: options.binary.clone(), ..Conditions::default() };
    let known = read_known()?;
    play(Program::of(&preset, options.seed, options.minutes)?, &conditions, &say)?.verdict(&known, None)
}

/// Checks for what every run needs.
pub fn check_requirements() -> Result<(), Missing> {
    Namespace::check_support()?;
    require_programs(&["base64", "cargo", "curl", "go", "mosquitto_pub", &api::helm(), &tool("prometheus")])?;
    dhow_testing::require_prometheus_discovery()?;
    require_programs(&signed_release::PROGRAMS)?;
    [ServerKind::HaProxy, ServerKind::Postgres, ServerKind::Mosquitto]
        .iter()
        .try_for_each(|kind| kind.find().map(drop))?;
    dhow_testing::find_faketime()?;
    Disk::check_support()
}

fn read_known() -> anyhow::Result<Vec<KnownFailure>> {
    known::parse(
        &fs::read_to_string(cargo::root()?.join(known::FILE)).with_context(|| format!("reading `{}`", known::FILE))?,
    )
}

fn replay_known(names: &[String], known: &[KnownFailure], conditions: &Conditions, say: Say) -> anyhow::Result<String> {
    let all: Vec<&str> = known.iter().map(|failure| failure.name.as_str()).collect();
    if let Some(name) = names.iter().find(|name| !all.contains(&name.as_str())) {
        bail!("`{name}` is not a known failure; `{}` has: {}", known::FILE, all.join(", "));
    }
    let mut verdicts = Vec::new();
    for failure in known.iter().filter(|failure| names.is_empty() || names.contains(&failure.name)) {
        let program = Program::replay(format!("replay {}", failure.name), &failure.replay);
        let program = program.with_context(|| format!("in the replay of `{}`", failure.name))?;
        verdicts.push(play(program, conditions, say)?.verdict(known, Some(failure)));
    }
    let has_passed = verdicts.iter().all(Result::is_ok);
    let texts: Vec<String> = verdicts.into_iter().map(|it| it.unwrap_or_else(|error| format!("{error:#}"))).collect();
    ensure!(has_passed, "{}", texts.join("\n"));
    Ok(if texts.is_empty() { "there are no known failures".to_owned() } else { texts.join("\n") })
}

impl Program {
    fn replay(title: String, text: &str) -> anyhow::Result<Self> {
        Ok(Self { title, script: Script::parse(text)?, limit: None, has_closing: false })
    }

    fn of(preset: &Preset, seed: u64, minutes: u64) -> anyhow::Result<Self> {
        let Plan { shops, mut rounds, required, closing } = preset.plan(seed);
        let has_closing = !closing.is_empty() && minutes >= QUIET_MINUTES_MIN;
        rounds.extend(has_closing.then_some(closing));
        let events = rounds.concat().iter().map(|line| Event::parse(line)).collect::<anyhow::Result<_>>()?;
        let limit = Some((Duration::from_secs(minutes * 60), required));
        let script = Script { shops, has_systemd: false, events };
        Ok(Self { title: format!("seed {seed}"), script, limit, has_closing })
    }

    /// Returns the events one by one. A run from a seed ends with a power cut of everything, which exposes damage that
    /// open connections hide.
    fn events(mut self) -> impl Iterator<Item = Event> {
        let ending: &[&str] = match self.limit {
            Some((time, _)) if time.as_secs() >= QUIET_MINUTES_MIN * 60 => &["+0s power-cut all for 3s", "+0s quiet"],
            Some(_) => &["+0s power-cut all for 3s", "+0s check"],
            None if self.script.events.last().is_some_and(|it| matches!(it.action, Action::Check | Action::Quiet)) => {
                &[]
            }
            None => &["+0s check"],
        };
        let last_round = self.script.events.split_inclusive(|event| event.action == Action::Check).next_back();
        let closing_len = last_round.filter(|_| self.has_closing).map_or(0, <[Event]>::len);
        let closing = self.script.events.split_off(self.script.events.len() - closing_len);
        let (mut started, mut rounds, mut is_in_round) = (None, 0, false);
        let in_time = self.script.events.into_iter().take_while(move |event| {
            let elapsed = started.get_or_insert_with(Instant::now).elapsed();
            let goes_on = is_in_round || self.limit.is_none_or(|(time, required)| rounds < required || elapsed < time);
            is_in_round = event.action != Action::Check;
            rounds += usize::from(!is_in_round);
            goes_on
        });
        in_time.chain(closing).chain(ending.iter().map(|line| Event::parse(line).expect("the line is valid")))
    }

    /// Names what is missing or contradicts the events, before anything starts.
    fn check(&self, conditions: &Conditions) -> anyhow::Result<()> {
        let script = &self.script;
        let hint =
            "the trial cannot run (`.ci/install system rust helm4 kubectl prometheus seaweedfs` installs its tools)";
        let requirements = [
            (true, check_requirements as fn() -> Result<(), Missing>),
            (script.shops.iter().any(|shop| shop.has_proxy()), || ServerKind::Squid.find().map(drop)),
            (script.has(|it| matches!(it, Action::Scenario { .. } | Action::Previews { .. })), || {
                require_programs(&[&tool("kubectl")])
            }),
            (script.has(Action::needs_s3), || require_programs(&[&tool("weed"), "sqlite3"])),
        ];
        requirements
            .into_iter()
            .filter(|(is_needed, _)| *is_needed)
            .try_for_each(|(_, check)| check())
            .context(hint)?;
        if script.has_systemd {
            Systemd::check_support().context("the trial cannot run with systemd")?;
            ensure!(
                !script.has(Action::needs_volume_disks),
                "the events `disk` and `scenario` do not work with systemd"
            );
        }
        ensure!(
            script.has_systemd || !script.has(|action| matches!(action, Action::Restart { .. })),
            "`restart` needs `--systemd`, or the line `systemd`"
        );
        let upgrades = script.events.iter().filter(|event| event.action == Action::Upgrade).count();
        ensure!(
            upgrades <= usize::from(conditions.from.is_some()),
            "`upgrade` needs `--from`, and can happen only once"
        );
        Ok(())
    }
}

fn play(mut program: Program, conditions: &Conditions, say: Say) -> anyhow::Result<Report> {
    program.script.has_systemd |= conditions.systemd;
    // After an upgrade, the devices still have the starter of the earlier release, which closes their ports.
    if program.limit.is_some() && (!program.script.has_systemd || conditions.from.is_some()) {
        program.script.events.retain(|event| !event.action.keeps_sockets());
    }
    program.check(conditions)?;
    let find = |path: &PathBuf| path.canonicalize().with_context(|| format!("finding `{}`", path.display()));
    let from = conditions.from.as_ref().map(find).transpose()?;
    let binary = conditions.binary.as_ref().map_or_else(|| cargo::build("release"), find)?;
    for binary in [&binary].into_iter().chain(&from) {
        let build = signed_release::Build::of(binary)
            .with_context(|| format!("`{}` is not a binary of Dhow", binary.display()))?;
        if !checkout::runs_on(&build) {
            say(&format!("warning: {} cannot run the checkout, so this run has none of its events", build.version));
            program.script.events.retain(|event| !event.action.needs_checkout());
        }
        if program.script.has(|action| matches!(action, Action::Clock { .. })) && !has_movable_clock(binary)? {
            let reason =
                format!("libfaketime cannot move the clock of `{}`, which is linked statically", binary.display());
            ensure!(program.limit.is_some(), "{reason}: remove the `clock` events, or use another binary");
            say(&format!("warning: {reason}, so this run has no `clock` events"));
            program.script.events.retain(|event| !matches!(event.action, Action::Clock { .. }));
        }
    }
    if program.script.has(|action| action.needs_flash().is_some())
        && let Err(missing) = Disk::check_flash_support()
    {
        ensure!(program.limit.is_some(), "{missing}: remove the events with `unreadable`");
        say(&format!("warning: {missing}, so this run has no unreadable sectors"));
        program.script.events.retain(|event| event.action.needs_flash().is_none());
    }
    if from.is_some() {
        say("warning: a run with `--from` has no gateways");
        program.script.events.retain(|event| {
            !matches!(event.action, Action::Release { release: Release::Gateway | Release::GatewayNewTrigger })
        });
    }
    let runs = cargo::target_dir()?.join("trial");
    fs::create_dir_all(&runs).with_context(|| format!("creating `{}`", runs.display()))?;
    let Script { shops, has_systemd, .. } = program.script;
    let systemd_root = has_systemd.then(|| Systemd::create_root(&runs)).transpose()?;
    let dir = runs.canonicalize()?.join(format!("{}-{}", program.title.replace(' ', "-"), std::process::id()));
    fs::create_dir(&dir).with_context(|| format!("creating `{}`", dir.display()))?;
    let journal = Journal::create(&dir.join("trial.log"), say)?;
    journal.note(&format!("{}; logs in {}", program.title, dir.display()));

    let has_volume_disks = program.script.has(Action::needs_volume_disks);
    let flash = program.script.events.iter().filter_map(|event| event.action.needs_flash()).collect();
    let config =
        Config { dir: &dir, binary: &binary, from: from.as_deref(), shops, systemd_root, has_volume_disks, flash };
    let trial = Trial::new(Testbed::create(config).context("creating the testbed")?, &journal);
    let mut played = fs::File::create(dir.join("played.events"))?;
    write!(played, "shops {}\n{}", shops.len(), if has_systemd { "systemd\n" } else { "" })?;
    let title = program.title.clone();
    // The verdict does not depend on the file.
    let outcome = trial.play(program.events().inspect(|event| drop(writeln!(played, "{}", event.line()))));
    let from = from.map(|from| format!(" --from {}", from.display())).unwrap_or_default();
    let replay = format!("--replay {}/played.events --binary {}{from}", dir.display(), binary.display());
    Ok(Report::new(title, replay, trial, outcome, conditions.keep))
}

/// A statically linked program ignores `LD_PRELOAD`. Only the dynamic loader reacts to this variable.
fn has_movable_clock(binary: &Path) -> anyhow::Result<bool> {
    let printed = std::process::Command::new(binary).arg("--version").env("LD_TRACE_LOADED_OBJECTS", "1").output()?;
    Ok(String::from_utf8_lossy(&printed.stdout).contains("libc.so"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_run_plays_its_closing_round_after_the_time_is_up() {
        let play = |minutes| {
            let mut program = Program::of(&Preset::Whole { upgrades: true }, 1, minutes).unwrap();
            program.limit = Some((Duration::ZERO, 1));
            let names = program.events().map(|event| event.text.split(' ').next().unwrap().to_owned());
            names.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(play(QUIET_MINUTES_MIN), "upgrade check restart hang cut check power-cut check");
        assert_eq!(play(1), "upgrade check power-cut check");
    }
}
