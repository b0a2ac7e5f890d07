//! Runs rounds of heartbeats against a scripted node.

use std::collections::VecDeque;

use super::*;

const FULL: &str = "status lease reported-ready";
const FULL_WITH_EVENT: &str = "status lease event-ready reported-ready";

/// A change of the node, and the actions of the round after it.
type Case = (fn(&mut Node), &'static str);

struct Node {
    machine: Heartbeat,
    now: Time,
    /// The wall clock minus `now`.
    wall_ms: u64,
    facts: Facts,
    stored: StoredNodeState,
    pressure: Pressure,
    generation: u64,
    /// The answer to writes.
    answer: In,
}

impl Node {
    /// Returns a node after its first round.
    fn new(profile: Option<Profile>) -> Self {
        let now = Time::default();
        let address = SocketAddr::from(([192, 0, 2, 1], 1));
        let start = Start { wall: now, is_linked: true, address, new_formats: false, generation: 1, seed: 7 };
        let facts = Facts {
            wall: now,
            address,
            links: 1,
            profile,
            disconnection: String::new(),
            images: 0,
            pods: 10,
            faults: Vec::new(),
            new_formats: false,
        };
        let mut node = Self {
            machine: Heartbeat::new(now, start),
            now,
            wall_ms: 0,
            facts,
            stored: StoredNodeState::Ready,
            pressure: Pressure::default(),
            generation: 1,
            answer: In::Written { offset_ms: Some(0) },
        };
        assert_eq!(node.round(), FULL_WITH_EVENT);
        node
    }

    fn pause_ms(&self) -> u64 {
        self.machine.next_wake().unwrap().ms_since(self.now)
    }

    /// Runs the round at the end of the pause.
    fn round(&mut self) -> String {
        self.round_after(self.pause_ms())
    }

    fn round_after(&mut self, ms: u64) -> String {
        self.now = self.now + ms;
        let mut done = Vec::new();
        let mut inputs = VecDeque::from([In::Changed]);
        while let Some(input) = inputs.pop_front() {
            let mut out = Vec::new();
            self.machine.handle(self.now, input, &mut out);
            inputs.extend(out.into_iter().filter_map(|action| self.perform(action, &mut done)));
        }
        done.join(" ")
    }

    fn perform(&mut self, action: Out, done: &mut Vec<&'static str>) -> Option<In> {
        let Self { stored, pressure, generation, .. } = *self;
        let wall = self.now + self.wall_ms;
        match action {
            Out::Check => Some(In::Checked { stored, generation }),
            Out::Register => {
                done.push("register");
                self.stored = StoredNodeState::Ready;
                Some(In::Registered { generation })
            }
            Out::Observe if stored == StoredNodeState::Unknown => {
                done.push("deleted");
                None
            }
            Out::Observe => Some(In::Observed { wall, stored, pressure, links: self.facts.links }),
            Out::Disputed { was_lost, .. } => {
                done.push(if was_lost { "lost" } else { "disputed" });
                None
            }
            Out::ReadFacts => Some(In::Facts(Facts { wall, ..self.facts.clone() })),
            Out::Write(Writes { metadata, status, is_retry }) => {
                done.extend(is_retry.then_some("retry"));
                done.extend(metadata.map(|part| if part == Metadata::All { "metadata" } else { "annotations" }));
                done.extend(status.map(|_| "status"));
                done.push("lease");
                Some(self.answer.clone())
            }
            Out::Record { faults, readiness } => {
                done.extend(faults.iter().map(|fault| fault.reason));
                done.extend(readiness.map(|is_ready| if is_ready { "event-ready" } else { "event-unready" }));
                Some(In::Recorded { generation })
            }
            Out::Reported { is_ready } => {
                done.push(if is_ready { "reported-ready" } else { "reported-unready" });
                None
            }
        }
    }

    fn check(&mut self, cases: &[Case]) {
        for (row, (change, expected)) in cases.iter().enumerate() {
            change(self);
            assert_eq!(self.round(), *expected, "row {row}");
        }
    }
}

fn fault() -> Fault {
    Fault { condition: "LinkDegraded", reason: "Relayed", message: String::new(), since: Time::default() }
}

#[test]
fn each_change_is_written_once() {
    let cases: &[Case] = &[
        (|node| node.facts.pods += 1, FULL),
        (|node| node.facts.images += 1, FULL),
        (|node| node.pressure.disk = true, FULL),
        (|node| node.facts.address.set_port(2), "metadata status lease reported-ready"),
        (|node| node.facts.new_formats = true, "annotations status lease reported-ready"),
        (|node| node.facts.faults.push(fault()), "status lease Relayed reported-ready"),
        (|node| node.facts.faults.clear(), "annotations status lease reported-ready"),
    ];
    for (profile, idle) in [(None, "lease"), (Some(Profile::default()), "")] {
        let mut node = Node::new(profile);
        for case in cases {
            node.check(&[*case, (|_| (), idle)]);
            assert_eq!(node.pause_ms(), LEASE_EVERY_MS);
        }
    }
}

#[test]
fn an_unchanged_status_is_written_at_its_interval() {
    let site = Profile { status_ms: 600_000, ..Profile::default() };
    for (profile, rounds, idle) in [(None, 30, "lease"), (Some(site), 60, "")] {
        let mut node = Node::new(profile);
        for _ in 1..rounds {
            assert_eq!(node.round(), idle);
        }
        assert_eq!(node.round(), FULL);
    }
}

#[test]
fn a_node_of_a_site_renews_its_lease_when_control_nodes_may_not() {
    Node::new(Some(Profile::default())).check(&[
        (|node| node.facts.links = 2, "lease"),
        (|_| (), ""),
        (|node| node.facts.profile.as_mut().unwrap().heartbeat_ms += 1, "lease"),
        (|node| node.wall_ms = 5_000, "lease"),
        (|_| (), ""),
        (|node| node.facts.links = 0, "lease"),
        (|node| node.facts.disconnection.push('x'), "lease"),
        (|node| node.facts.links = 1, FULL),
        (|_| (), ""),
        (|node| node.answer = In::Written { offset_ms: None }, ""),
        (|node| node.facts.links = 2, "lease"),
        (|_| (), "lease"),
    ]);
    Node::new(None).check(&[(|node| node.facts.disconnection.push('x'), "lease")]);
}

#[test]
fn conditions_follow_the_links_and_the_clock() {
    Node::new(None).check(&[
        (|node| node.facts.links = 0, "lease"),
        (|_| (), "lease"),
        (|_| (), "status lease event-unready reported-unready"),
        (|node| node.stored = StoredNodeState::NotReady, "lease"),
        (|node| node.facts.links = 1, FULL_WITH_EVENT),
        (|node| node.stored = StoredNodeState::Ready, "lease"),
        (|node| node.answer = In::Written { offset_ms: Some(60_000) }, "lease"),
        (|_| (), FULL),
        (|_| (), "lease"),
    ]);
}

#[test]
fn a_disputed_status_is_amended_with_growing_delays() {
    let mut node = Node::new(None);
    node.stored = StoredNodeState::NotReady;
    assert_eq!(node.round(), "lost status lease event-ready reported-ready");
    assert_eq!(node.machine.conditions.ready_since, node.now);
    for delay_ms in [5_000, 10_000, 20_000] {
        assert_eq!(node.round_after(delay_ms / 2 - 1), "lease");
        assert_eq!(node.round_after(delay_ms / 2 + 1), "disputed status lease reported-ready");
    }
    node.check(&[
        (|node| node.stored = StoredNodeState::Ready, "lease"),
        (|node| node.stored = StoredNodeState::NotReady, "lost status lease event-ready reported-ready"),
    ]);
}

#[test]
fn a_failed_round_is_repeated_whole_with_growing_delays() {
    let mut node = Node::new(None);
    node.answer = In::Failed { is_unknown: false };
    node.facts.address.set_port(2);
    assert_eq!(node.round(), "metadata status lease");
    for delay_ms in [200, 400, 800, 1_600, 3_200, 5_000, 5_000] {
        assert!((delay_ms / 2..=delay_ms).contains(&node.pause_ms()), "{} of {delay_ms}", node.pause_ms());
        assert_eq!(node.round(), "retry metadata status lease");
    }
    node.check(&[
        (
            |node| node.answer = In::Written { offset_ms: Some(0) },
            "retry metadata status lease event-ready reported-ready",
        ),
        (|node| node.answer = In::Failed { is_unknown: true }, "lease register"),
        (|node| node.answer = In::Written { offset_ms: Some(0) }, "retry status lease event-ready reported-ready"),
    ]);
}

#[test]
fn only_a_restore_lets_a_missing_node_register_again() {
    let remove: fn(&mut Node) = |node| node.stored = StoredNodeState::Unknown;
    let restore: fn(&mut Node) = |node| node.generation += 1;
    Node::new(None).check(&[(remove, "deleted")]);
    Node::new(None).check(&[(restore, "lease"), (remove, "register lease"), (remove, "deleted")]);
    // A status that was accepted after the restore shows that the restored cluster had the Node.
    Node::new(None).check(&[(restore, "lease"), (|node| node.facts.pods += 1, FULL), (remove, "deleted")]);
}
