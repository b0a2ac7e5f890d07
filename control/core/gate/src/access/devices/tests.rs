use super::*;
use crate::access::keys::KeyStatus;
use dhow_api::enrollment::request::Assignment;
use dhow_state::{HistoryMax, State, Txn};

const MINUTE_MS: u64 = 60_000;

struct World {
    state: State,
    now: Time,
}

/// The certificate of the device `sn<number>` for the node `till`.
fn machine(number: usize) -> Credential {
    let key = serde_json::from_value(json!(format!("{number:08x}{:056x}", 0))).unwrap();
    let mut enrollment = Enrollment::default();
    enrollment.set_device(&format!("sn{number}"));
    Credential { enrollment: Some(enrollment), ..Credential::of_node("till", key) }
}

impl World {
    fn new() -> Self {
        Self { state: State::new(HistoryMax::default()), now: Time::from_secs(1_780_000_000) }
    }

    fn apply(&mut self, ops: impl IntoIterator<Item = Op>) {
        let ops: Vec<Op> = ops.into_iter().collect();
        if !ops.is_empty() {
            self.state.apply(self.state.revision().0 + 1, &Txn { ops }).unwrap();
        }
    }

    fn approve(&mut self, device: &str, name: &str, key: Option<String>) -> Result<(), ApiError> {
        let assignment = Assignment { name: name.to_owned(), ..Assignment::default() };
        let mut approval = Approval { device: device.to_owned(), assignment, key, ..Approval::default() };
        let ops = approve(&mut approval, &self.state, self.now)?;
        self.apply(ops);
        Ok(())
    }

    fn step(&mut self, step: &str) {
        let (verb, number) = step.split_once(' ').unwrap_or((step, "0"));
        let number: usize = number.parse().unwrap();
        let shown = machine(number);
        let request = format!("sn{number}.{number:08x}");
        match verb {
            "join" => self.apply([keys::enroll("till", &shown.key, shown.enrollment.as_ref().unwrap(), &self.state)]),
            "register" => {
                let value = json!({"metadata": {"name": "till"}}).to_string().into();
                self.apply([Op::Put { key: Key::new("nodes", "", "till"), value, expect: Expect::Any, expires: None }]);
            }
            "remove" => self.apply([keys::revoke_node("till", &self.state)]),
            "remove-in-0.6" => {
                let value = json!({"metadata": {"name": "till"}, "spec": {"keys": []}}).to_string().into();
                self.apply([Op::Put { key: shown.record(), value, expect: Expect::Any, expires: None }]);
            }
            "connect" if shown.status(&self.state) == KeyStatus::Revoked => {
                let admit = readmission(&shown, &self.state, self.now);
                self.apply(admit.unwrap_or_else(|| Vec::from_iter(report(&shown, &self.state, self.now))));
            }
            "connect" => {}
            "choose" => self.approve(&request, "till", Some(shown.key.to_string())).unwrap(),
            "expect" => self.approve(&format!("sn-{number}"), "till", None).unwrap(),
            "misname" => self.approve(&format!("sn{number}"), "other", None).unwrap(),
            "withdraw" => self.apply(withdraw(&request, &self.state, self.now)),
            "wait" => self.now = self.now + number as u64 * MINUTE_MS,
            _ => panic!("unknown step {step}"),
        }
    }

    fn describe(&self) -> String {
        let Devices { approvals, refused } = list(&self.state, self.now);
        let current = (1..4).filter(|number| machine(*number).status(&self.state) == KeyStatus::Current);
        let current = current.map(|number| format!("sn{number} runs"));
        let refused = refused.iter().map(|it| format!("{} {:?}", it.device, it.reason));
        let approvals = approvals.iter().map(|it| format!("{} approved", it.device));
        current.chain(refused).chain(approvals).collect::<Vec<_>>().join(", ")
    }
}

#[test]
fn machines_are_refused_reported_and_admitted_again() {
    // A machine that never joins stands for one that joined after the backup.
    for (steps, expected) in [
        ("join 1, remove, connect 1", "sn1 Removed"),
        ("join 1, remove, connect 1, join 2", "sn2 runs, sn1 Replaced"),
        ("join 1, join 2, remove, join 3, connect 1, connect 2", "sn3 runs, sn1 Replaced, sn2 Replaced"),
        ("remove, connect 1", "sn1 Removed"),
        ("connect 1", "sn1 Unknown"),
        ("remove-in-0.6, connect 1", "sn1 Unknown"),
        ("remove-in-0.6, connect 1, withdraw 1", "sn1 Removed"),
        ("misname 1, expect 1, connect 1", "sn1 runs"),
        ("expect 1, expect 2, misname 1", "sn-2 approved, sn1 approved"),
        ("join 1, connect 2", "sn1 runs, sn2 Unknown"),
        ("join 1, remove, connect 2", "sn2 Unknown"),
        ("connect 1, wait 61", ""),
        ("connect 1, wait 50, connect 1, wait 50", "sn1 Unknown"),
        ("connect 1, choose 1, connect 1", "sn1 runs"),
        (
            "join 1, register, connect 2, choose 2, connect 3, connect 2, connect 1",
            "sn2 runs, sn1 Replaced, sn3 Unknown",
        ),
        ("expect 1, connect 1", "sn1 runs"),
        ("expect 1, wait 43201, connect 1", "sn1 Unknown"),
        ("misname 1, connect 1", "sn1 Unknown, sn1 approved"),
        ("join 1, register, expect 2, connect 2", "sn1 runs, sn2 Unknown, sn-2 approved"),
        ("join 1, remove, expect 1, connect 1", "sn1 Removed, sn-1 approved"),
        ("connect 1, choose 1, withdraw 1, connect 1", "sn1 Unknown"),
        ("join 1, connect 2, withdraw 2", "sn1 runs, sn2 Replaced"),
        ("connect 1, connect 2, withdraw 1", "sn1 Removed, sn2 Unknown"),
    ] {
        let mut world = World::new();
        steps.split(", ").for_each(|step| world.step(step));
        assert_eq!(world.describe(), expected, "{steps}");
    }
}

#[test]
fn the_records_are_bounded() {
    let mut world = World::new();
    (0..=REFUSED_MAX).for_each(|number| world.step(&format!("connect {number}")));
    assert_eq!(refused(&world.state, world.now).len(), REFUSED_MAX);
    assert!(report(&machine(1), &world.state, world.now + MINUTE_MS).is_none(), "a retry writes nothing");

    (1..=18).for_each(|number| world.step(&format!("join {number}")));
    let reasons = [1, 2].map(|number| machine(number).refusal_as("till", &world.state));
    assert_eq!(reasons, [Some(Refusal::Unknown), Some(Refusal::Replaced)]);

    let expires = world.now + APPROVAL_MS;
    let unused = |number| put(Key::new(APPROVALS, "", format!("sn{number}")), &json!({}), expires, Expect::Any);
    (0..APPROVALS_MAX).for_each(|number| world.apply([unused(number)]));
    assert!(world.approve("sn0", "till", None).is_ok());
    assert_eq!(world.approve("more", "till", None).unwrap_err().code, 403);
    assert_eq!(world.approve("SN 1", "till", None).unwrap_err().code, 400);
}
