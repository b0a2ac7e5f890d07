//! Derives the events of a run from its seed: those of the whole trial, or of a preset of `cargo xtask chaos`.
//!
//! A plan consists of rounds. Each has a few events that overlap, and ends with a check.

use clap::ValueEnum;

use super::event::{AGENT_UPDATES_MAX, Role, Scenario};
use super::host::{SERVERS, SHOPS, Shop, WORKERS};

/// More rounds than the longest run can play.
const ROUNDS: usize = 500;

/// Each placeholder becomes one of its values. `{shop}` is the same within a round, so that events meet.
const VALUES: [(&str, &[&str]); 14] = [
    ("{soon}", &["0s", "2s", "5s", "10s", "20s"]),
    ("{short}", &["3s", "10s", "20s", "35s", "55s"]),
    ("{long}", &["10s", "35s", "100s", "160s"]),
    ("{hold}", &["2s", "4s", "8s", "12s"]),
    ("{step}", &["+2h", "-2h", "+3d", "-3d", "+400d"]),
    ("{direction}", &["both", "inbound", "outbound"]),
    ("{bad-uplink}", &["lossy", "slow", "flapping", "portal", "no-udp"]),
    ("{app}", &["checkout", "checkout", "kiosk"]),
    ("{hardware}", &["printer", "drawer"]),
    ("{part}", &["database", "log", "idle"]),
    ("{sector}", &["zeroed", "flipped", "flipped", "unreadable", "unreadable"]),
    ("{key}", &["ca", "token", "encryption"]),
    ("{state}", &["identity", "last-known", "compiled", "images/names.json", "servers"]),
    ("{file}", &["identity/node.crt", "identity/node.key", "identity/ca.crt", "last-known", "servers", "address"]),
];

/// The faults of the cloud, with their weights. Events after `;` belong together.
const CLOUD_FAULTS: [(usize, &str); 11] = [
    (2, "{soon} power-cut {server} for {short}"),
    (1, "{soon} power-cut {worker} for {short}"),
    (1, "{soon} kill {cloud} for {short}"),
    (1, "{soon} stop {cloud} for {short}"),
    (1, "{soon} full-disk {server} for {short}"),
    (2, "{soon} clock {cloud} {step} for {short}"),
    (2, "{soon} partition {server} servers {direction} until served"),
    (2, "{soon} partition {cloud} everybody {direction} for {short}"),
    (1, "{soon} configure web"),
    (1, "{soon} database for {long}"),
    (1, "{soon} full-disk {worker} for {short}"),
];

const SHOP_FAULTS: [(usize, &str); 17] = [
    (4, "{soon} power-cut {device} for {short}"),
    (4, "{soon} power-cut {shop} for {short}"),
    (2, "{soon} lull {shop} for 15s; 10s power-cut {shop} for 3s"),
    (1, "{soon} power-cut all for {short}"),
    (2, "{soon} night {shop} for {long}"),
    (1, "{soon} night shops for {short}"),
    (5, "{soon} uplink {shop} down for {long}"),
    (2, "{soon} uplink {shop} down for 100s; 5s power-cut {shop} for 3s"),
    (4, "{soon} uplink {shop} {bad-uplink} for {long}"),
    (1, "{soon} uplink {modem-shop} modem for {long}"),
    (2, "{soon} full-disk {device} for {short}"),
    (2, "{soon} low-disk {device} for {short}"),
    (2, "{soon} full-claim {shop} for {long}"),
    (2, "{soon} flip {device} {state} {number} for 3s"),
    (3, "{soon} clock {device} {step} for {short}"),
    (1, "{soon} clock {shop} 1970 for {short}; 0s power-cut {shop} for 3s"),
    (2, "{soon} broker {shop} for {short}"),
];

/// The operator's actions during faults, with their weights.
const OPERATIONS: [(usize, &str); 17] = [
    (2, "0s release {app}"),
    (2, "0s release checkout-rebuild"),
    (1, "0s release {app}-crash for 60s"),
    (2, "0s release {app}-errors for 150s"),
    (1, "0s release gateway"),
    (1, "0s release gateway-new-trigger"),
    (1, "0s configure {app}"),
    (2, "0s configure {app}-crash for 150s"),
    (1, "0s configure tills-crash for 150s"),
    (1, "0s configure web-password for {long}"),
    (1, "0s update-agents good"),
    (1, "0s update-agents exits for 60s"),
    (1, "0s update-agents late for 400s"),
    (2, "0s backup"),
    (1, "0s flip {server} server/registry/blobs {number} for 3s; 20s backup"),
    (2, "0s rotate {key}"),
    (2, "0s previews 3"),
];

/// Rounds without other events: procedures that assume that the other machines work, a measurement, and states that
/// last long enough for an alert.
const LONE_OPERATIONS: [(usize, &str); 13] = [
    (2, "0s jam {device} {hardware} until check; 10s release checkout; {short} night {other-shop} until check"),
    (1, "0s night {shop} for 520s; 30s release {app}"),
    (1, "0s release {app}-errors for 400s"),
    (1, "0s power-cut control-1 for 400s; 0s power-cut control-2 for 400s"),
    (1, "0s partition control-2 servers both for 400s; 0s partition control-3 servers both for 400s"),
    (2, "0s damage {device} {part} {number} {sector}"),
    (3, "0s damage {shop} {part} {number} {sector}; 0s damage {shop} copy {number} {sector}"),
    (3, "0s damage {server} log {number} {sector}; 0s damage {device} image {number} {sector}"),
    (2, "0s replace {device} for {short}"),
    (2, "0s replace {server} for {long}"),
    (1, "0s restore"),
    (1, "0s update-agents hangs for 120s"),
    (1, "0s previews 20"),
];

/// The first rounds of the whole trial, each one of two. They follow an upgrade, and move no other round's events.
const OPENING: [[&str; 2]; 2] = [
    ["0s release checkout-edited", "0s release checkout-crash-edited for 150s"],
    ["0s release checkout-adopted", "0s release checkout-reverted"],
];

/// The round with which the whole trial closes, whatever time is left. In the tables above, its events would change the
/// rounds of every seed.
const CLOSING: [&str; 2] = [
    "0s restart {device}; 30s hang {device} unread for 150s; 0s cut {other-device} for 150s",
    "0s restart {device}; 30s hang {device} unanswered for 150s; 0s cut {other-device} for 150s",
];

/// The faults of `cargo xtask chaos --site`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SiteFault {
    Outage,
    Flapping,
    Loss,
    NoUdp,
    Portal,
    Modem,
    Night,
    Boot1970,
    Expired,
    EmptyFile,
    Broker,
    Server,
}

pub(super) enum Preset {
    /// `upgrades` begins with an upgrade. Events before it would find the faults of the earlier release.
    Whole {
        upgrades: bool,
    },
    Cloud,
    /// An empty list selects all faults or scenarios.
    Site(Vec<SiteFault>),
    Volumes {
        only: Vec<Scenario>,
        target: Option<Role>,
    },
}

pub(super) struct Plan {
    pub(super) shops: &'static [Shop],
    /// The lines of each round.
    pub(super) rounds: Vec<Vec<String>>,
    /// The number of rounds that are played even if the time is up.
    pub(super) required: usize,
    /// The lines of a round that follows when the time is up.
    pub(super) closing: Vec<String>,
}

impl Preset {
    pub(super) fn plan(&self, seed: u64) -> Plan {
        let mut random = Random(seed);
        let (shops, required, templates): (usize, usize, Vec<String>) = match self {
            Preset::Whole { upgrades } => (SHOPS.len(), 1, whole(&mut random, *upgrades)),
            Preset::Cloud => {
                let opening = SERVERS.map(|server| format!("0s partition {server} servers both until served"));
                let rest = (0..ROUNDS).map(|_| random.some(&CLOUD_FAULTS, &[1, 1, 1, 2]).join("; "));
                (0, opening.len(), opening.into_iter().chain(rest).collect())
            }
            Preset::Site(only) => {
                let turns = random.turns(if only.is_empty() { SiteFault::value_variants() } else { only });
                (1, 1, turns.into_iter().map(|(_, fault)| fault.template().to_owned()).collect())
            }
            Preset::Volumes { only, target } => {
                let scenarios = if only.is_empty() { Scenario::value_variants() } else { only };
                let step = |(turn, scenario): (usize, Scenario)| {
                    // Consecutive turns and seeds start with opposite roles.
                    let role = [Role::Primary, Role::Copy][((seed % 2) as usize + turn + scenario as usize) % 2];
                    format!("0s scenario {} {} {{number}} for {{hold}}", name(scenario), name(target.unwrap_or(role)))
                };
                (0, scenarios.len(), random.turns(scenarios).into_iter().map(step).collect())
            }
        };
        let shops = &SHOPS[..shops];
        let mut rounds: Vec<_> = templates.iter().map(|round| random.fill(round, shops)).collect();
        let closing = matches!(self, Preset::Whole { .. }).then(|| random.pick(&CLOSING));
        let closing = closing.map(|round| random.fill(round, shops)).unwrap_or_default();
        if let Preset::Whole { upgrades } = self {
            // Consecutive seeds play both rounds of each pair.
            let opening = OPENING.map(|pair| random.fill(pair[(seed % 2) as usize], shops));
            let at = usize::from(*upgrades);
            rounds.splice(at..at, opening);
        }
        Plan { shops, required, rounds, closing }
    }
}

fn whole(random: &mut Random, upgrades: bool) -> Vec<String> {
    let (mut rounds, mut updates) = (Vec::new(), 0);
    while rounds.len() < ROUNDS {
        let parts = match random.below(4) {
            _ if upgrades && rounds.is_empty() => vec!["0s upgrade"],
            0 => random.some(&LONE_OPERATIONS, &[1]),
            _ => {
                let operation = random.some(&OPERATIONS, &[0, 1, 1, 1]);
                [operation, random.some(&SHOP_FAULTS, &[1, 2, 2, 3]), random.some(&CLOUD_FAULTS, &[0, 0, 1, 2])]
                    .concat()
            }
        };
        let round = parts.join("; ");
        if round.contains("update-agents") {
            if updates == AGENT_UPDATES_MAX {
                continue;
            }
            updates += 1;
        }
        rounds.push(round);
    }
    rounds
}

impl SiteFault {
    /// An offline start lasts longer than the time in which the shop must sell again.
    fn template(self) -> &'static str {
        match self {
            Self::Outage => "0s uplink {shop} down for {short}",
            Self::Flapping => "0s uplink {shop} flapping for {short}; 0s release checkout",
            Self::Loss => "0s uplink {shop} lossy for {short}; 0s release checkout",
            Self::NoUdp => "0s uplink {shop} no-udp until served",
            Self::Portal => "0s uplink {shop} portal for {short}",
            Self::Modem => "0s uplink {shop} modem until served",
            Self::Night => "0s night {shop} for 10s; 5s uplink {shop} down for 80s",
            Self::Boot1970 => "0s uplink {shop} down for 80s; 0s kill {shop} for 3s; 1s clock {device} 1970 for 75s",
            Self::Expired => "0s uplink {shop} down for 80s; 0s kill {shop} for 3s; 1s clock {shop} +400d for 75s",
            Self::EmptyFile => "0s uplink {shop} down for 80s; 0s empty {shop} {file} for 3s",
            Self::Broker => "0s broker {shop} for 1s; 10s broker {shop} for 1s; 10s broker {shop} for 1s",
            Self::Server => "0s kill {server} for {short}",
        }
    }
}

fn name(value: impl ValueEnum) -> String {
    value.to_possible_value().expect("every value has a name").get_name().to_owned()
}

/// SplitMix64, written out so that no dependency's upgrade changes the meaning of a seed.
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % bound as u64) as usize
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    /// Picks a count, and then that many templates by their weights.
    fn some(&mut self, table: &[(usize, &'static str)], counts: &[usize]) -> Vec<&'static str> {
        let all: Vec<&str> = table.iter().flat_map(|(weight, text)| std::iter::repeat_n(*text, *weight)).collect();
        (0..self.pick(counts)).map(|_| self.pick(&all)).collect()
    }

    /// Returns turns, each with every value once in a random order, and the number of each value's turn.
    fn turns<T: Copy>(&mut self, values: &[T]) -> Vec<(usize, T)> {
        let mut all = Vec::new();
        for turn in 0..ROUNDS.div_ceil(values.len()) {
            let mut rest = values.to_vec();
            while !rest.is_empty() {
                all.push((turn, rest.swap_remove(self.below(rest.len()))));
            }
        }
        all
    }

    /// Turns the template of a round into lines.
    fn fill(&mut self, round: &str, shops: &[Shop]) -> Vec<String> {
        let shop = if shops.is_empty() { SHOPS[0] } else { self.pick(shops) };
        let mut line = |template: &str| {
            let (server, worker) = (self.pick(&SERVERS), self.pick(&WORKERS));
            let names = [
                ("{shop}", shop.to_string()),
                ("{other-shop}", SHOPS[usize::from(shop == SHOPS[0])].to_string()),
                ("{other-device}", SHOPS[usize::from(shop == SHOPS[0])].devices()[0].to_string()),
                ("{modem-shop}", if shop.has_proxy() { SHOPS[0] } else { shop }.to_string()),
                ("{device}", self.pick(&shop.devices()).to_string()),
                ("{server}", server.to_string()),
                ("{worker}", worker.to_string()),
                ("{cloud}", self.pick(&[server, server, worker]).to_string()),
                ("{number}", self.below(100_000).to_string()),
            ];
            let values = VALUES.map(|(placeholder, values)| (placeholder, self.pick(values).to_owned()));
            names.iter().chain(&values).fold(format!("+{template}"), |line, (from, to)| line.replace(from, to))
        };
        round.split("; ").chain(["0s check"]).map(&mut line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::event::{Action, Script};
    use super::*;
    use clap::CommandFactory as _;

    fn volumes(only: &[Scenario], target: Option<Role>) -> Preset {
        Preset::Volumes { only: only.to_vec(), target }
    }

    #[test]
    fn the_seed_determines_a_valid_list_and_the_presets_have_every_event() {
        let mut all = String::new();
        for preset in [Preset::Whole { upgrades: true }, Preset::Cloud, Preset::Site(Vec::new()), volumes(&[], None)] {
            let plan = preset.plan(1);
            assert_eq!(plan.rounds, preset.plan(1).rounds);
            assert_ne!(plan.rounds, preset.plan(2).rounds);
            let text = format!("shops {}\n{}\n", plan.shops.len(), plan.rounds[..100].concat().join("\n"));
            Script::parse(&text).unwrap();
            Script::parse(&plan.closing.join("\n")).unwrap();
            all += &[plan.rounds.concat(), plan.closing].concat().join("\n");
        }
        // Scenarios inject the first two, a long run ends with the third, and the last one tests the judge.
        for event in Action::command().get_subcommands().map(clap::Command::get_name) {
            assert!(
                all.contains(&format!("s {event}")) || ["block", "disk", "quiet", "plant-loss"].contains(&event),
                "{event}"
            );
        }
    }

    #[test]
    fn no_agent_is_updated_before_the_upgrade() {
        for seed in 0..50 {
            let plan = Preset::Whole { upgrades: true }.plan(seed);
            let required = plan.rounds[..plan.required].concat().join("\n");
            assert!(required.contains("+0s upgrade") && !required.contains("update-agents"), "{required}");
        }
    }

    #[test]
    fn two_seeds_aim_every_scenario_at_both_roles() {
        let first_turn = |plan: Plan| plan.rounds[..plan.required].concat().join("\n");
        let both = first_turn(volumes(&[], None).plan(1)) + &first_turn(volumes(&[], None).plan(2));
        for scenario in Scenario::value_variants() {
            for role in ["primary", "copy"] {
                assert!(both.contains(&format!("scenario {} {role}", name(*scenario))), "{scenario:?}");
            }
        }
        let narrow = volumes(&[Scenario::NoUdp], Some(Role::Copy)).plan(1);
        assert!(narrow.rounds.iter().all(|round| round[0].starts_with("+0s scenario no-udp copy")));
    }
}
