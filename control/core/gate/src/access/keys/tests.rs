use super::*;
use dhow_state::{HistoryMax, State, Txn};

fn key(number: usize) -> KeyId {
    serde_json::from_value(json!(format!("{number:064x}"))).unwrap()
}

fn empty() -> State {
    State::new(HistoryMax::default())
}

fn apply(state: &mut State, op: Op) {
    state.apply(state.revision().0 + 1, &Txn::one(op)).unwrap();
}

fn credential(holder: &Holder, number: usize) -> Credential {
    Credential { holder: holder.clone(), key: key(number), enrollment: None }
}

fn add(node: &str, key: &KeyId, state: &State) -> Option<Op> {
    Credential::of_node(node, key.clone()).introduction(state)
}

/// The current keys among 0 to 9.
fn current(state: &State, holder: &Holder) -> Vec<usize> {
    let status = |number| credential(holder, number).status(state);
    (0..10).filter(|number| status(*number) == KeyStatus::Current).collect()
}

fn connect(state: &mut State, holder: &Holder, number: usize) {
    if let KeyStatus::Unrecorded(op) = credential(holder, number).status(state) {
        apply(state, op);
    }
}

#[test]
fn a_node_name_belongs_to_the_first_key_until_it_is_reassigned_or_revoked() {
    let (mut state, node) = (State::new(HistoryMax::default()), Holder::Node("n1".to_owned()));
    connect(&mut state, &node, 1);
    connect(&mut state, &node, 2);
    assert_eq!(current(&state, &node), [1]);
    apply(&mut state, assign("n1", &key(0), &empty()));
    assert_eq!(current(&state, &node), [0]);
    for number in 1..10 {
        let op = add("n1", &key(number), &state).unwrap();
        apply(&mut state, op);
    }
    assert_eq!(current(&state, &node), [2, 3, 4, 5, 6, 7, 8, 9]);
    apply(&mut state, revoke_node("n1", &empty()));
    connect(&mut state, &node, 1);
    assert_eq!((current(&state, &node), add("n1", &key(1), &state)), (vec![], None));
}

#[test]
fn another_key_keeps_the_enrollment() {
    let (mut state, joined) = (State::new(HistoryMax::default()), Enrollment::parse("a=1", "b:NoExecute").unwrap());
    apply(&mut state, enroll("n1", &key(0), &joined, &empty()));
    let op = add("n1", &key(1), &state).unwrap();
    apply(&mut state, op);
    assert_eq!((enrollment("n1", &state), current(&state, &Holder::Node("n1".to_owned()))), (joined, vec![0, 1]));
}

#[test]
fn a_member_needs_its_record_and_an_administrator_needs_none() {
    let (mut state, member) = (State::new(HistoryMax::default()), Holder::Member(2));
    connect(&mut state, &member, 1);
    assert!(current(&state, &member).is_empty());
    let released = json!({"metadata": {"name": "2"}, "spec": {"id": 2}});
    apply(&mut state, put(Key::new(MEMBERS, "", "2"), &released, Expect::Absent));
    connect(&mut state, &member, 1);
    connect(&mut state, &member, 2);
    assert_eq!(current(&state, &member), [1]);
    apply(&mut state, revoke_administrator(&key(0)));
    let administrator = Holder::User { name: "admin".to_owned(), issued: Time::default() };
    assert_eq!(current(&state, &administrator), [1, 2, 3, 4, 5, 6, 7, 8, 9]);
    assert_eq!(credential(&administrator, 0).refusal(&state).message, REVOKED_ADMINISTRATOR);
}

#[test]
fn a_certificate_brings_back_only_a_missing_enrollment_of_its_own_key() {
    let [signed, recorded] = ["a=1", "a=2"].map(|labels| Enrollment::parse(labels, "b:NoExecute").unwrap());
    let none = Enrollment::default();
    for (record, want) in [
        (None, &signed),
        (Some(assign("n1", &key(1), &empty())), &signed),
        (Some(enroll("n1", &key(1), &recorded, &empty())), &recorded),
        (Some(assign("n1", &key(2), &empty())), &none),
        (Some(revoke_node("n1", &empty())), &none),
    ] {
        let mut state = State::new(HistoryMax::default());
        record.clone().into_iter().for_each(|op| apply(&mut state, op));
        let shown = Credential { enrollment: Some(signed.clone()), ..Credential::of_node("n1", key(1)) };
        if let KeyStatus::Unrecorded(op) = shown.status(&state) {
            apply(&mut state, op);
        }
        assert_eq!((&enrollment("n1", &state), shown.status(&state) == KeyStatus::Current), (want, *want != none));
        assert_eq!(Credential::of_node("n1", key(3)).description(&state), None, "{record:?}");
    }
}

#[test]
fn users_are_revoked_by_key_or_by_name_and_date() {
    const MINUTE_MS: u64 = 60_000;
    let (mut state, now) = (State::new(HistoryMax::default()), Time::from_secs(1_780_000_000));
    let signed = |name: &str, number, at: Time| {
        let (groups, backdated) = if name == "admin" { (vec![MASTERS.to_owned()], 60) } else { (Vec::new(), 5) };
        Credential::of(&User::authenticated(name, groups), key(number), at - backdated * MINUTE_MS)
    };
    for op in [revoke_user("jane", now), revoke_user("admin", now), revoke_key(&key(9), "joe")] {
        apply(&mut state, op);
    }
    for new in [signed("jane", 2, now), signed("admin", 2, now)] {
        let op = new.introduction(&state).unwrap();
        apply(&mut state, op);
    }
    let (before, soon, later) = (now - MINUTE_MS, now + 4 * MINUTE_MS, now + 6 * MINUTE_MS);
    for name in ["jane", "admin"] {
        for (number, at, is_current) in [
            (1, before, false),
            (1, soon, false),
            (1, later, true),
            (2, now, true),
            (2, before, false),
            (9, later, false),
        ] {
            assert_eq!(
                signed(name, number, at).status(&state) == KeyStatus::Current,
                is_current,
                "{name} {number} {at}"
            );
        }
    }
    assert_eq!(signed("joe", 1, before).status(&state), KeyStatus::Current);
    assert_eq!(signed("joe", 9, now).refusal(&state).message, REVOKED_USER);
    apply(&mut state, revoke_user("jane", now));
    assert_eq!(signed("jane", 2, now).status(&state), KeyStatus::Revoked, "a repetition ends the exceptions");
}
