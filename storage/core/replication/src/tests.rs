//! Tests single steps of the record and of members. The simulation in `tests/sim` runs them together.

use std::collections::BTreeSet;

use dhow_types::{Machine as _, NodeName, Time};

use crate::{
    Content, DIVERGED, FENCE_MS, In, LinkId, Member, Out, Record, Refusal, Report, Reports, Request, SILENCE_MS,
    Stored, StreamId,
};

fn node(name: char) -> NodeName {
    NodeName::new(name.to_string())
}

fn nodes(names: &str) -> BTreeSet<NodeName> {
    names.chars().map(node).collect()
}

/// Returns a record with the primary `a`.
fn record(members: &str, in_sync: &str) -> Record {
    Record { created: true, in_sync: nodes(in_sync), ..Record::new(node('a'), nodes(members), 1, 0) }
}

fn member(name: char, record: &Record, content: Content) -> Member {
    Member::new(node(name), Some(Stored { record: record.clone(), asked: nodes(""), content }), Content::Whole)
}

fn feed(member: &mut Member, ms: i64, inputs: impl IntoIterator<Item = In>) -> Vec<Out> {
    let mut out = Vec::new();
    member.wake(Time::from_ms(ms), &mut out);
    inputs.into_iter().for_each(|input| member.handle(Time::from_ms(ms), input, &mut out));
    out
}

fn acked(seq: u64) -> In {
    In::Acked { link: LinkId(1), seq }
}

fn set_in_sync(record: &Record, names: &str) -> Request {
    Request::SetInSync { version: record.version, nodes: nodes(names) }
}

fn applied(record: &Record, caller: char, request: &Request) -> In {
    In::Answer { record: record.apply(&node(caller), request).unwrap(), accepted: true }
}

fn confirms(out: &[Out]) -> bool {
    out.iter().any(|action| matches!(action, Out::Confirm { .. }))
}

#[test]
fn the_record_refuses_unsafe_changes() {
    let record = record("abc", "ab");
    let stale = Request::SetInSync { version: 0, nodes: nodes("a") };
    for (result, refusal) in [
        (record.apply(&node('x'), &Request::Enter), Refusal::NotMember(node('x'))),
        (record.apply(&node('b'), &set_in_sync(&record, "b")), Refusal::NotPrimary(node('b'))),
        (record.apply(&node('a'), &stale), Refusal::Conflict),
        (record.apply(&node('a'), &set_in_sync(&record, "ax")), Refusal::NotMember(node('x'))),
        (record.apply(&node('a'), &Request::HandOver { version: 1 }), Refusal::Conflict),
        (record.fail_over(&node('c')), Refusal::NotInSync(node('c'))),
        (record.remove_member(&node('a')), Refusal::Needed(node('a'))),
        (Record { min_copies: 2, ..record.clone() }.remove_member(&node('b')), Refusal::Needed(node('b'))),
        (record.clone().in_generation(1).fail_over(&node('b')), Refusal::Restoring),
        (self::record("abcdefgh", "a").add_member(&node('i')), Refusal::TooManyMembers),
        (Record { created: false, ..record.clone() }.add_member(&node('d')), Refusal::NotCreated),
    ] {
        assert_eq!(result, Err(refusal));
    }
    assert_eq!(Record::parse(&record.to_json()), Ok(record.clone()));
    assert!(Record::parse("{}").is_err() && Record::parse(&Record { min_copies: 0, ..record }.to_json()).is_err());
}

#[test]
fn a_copy_accepts_only_the_primary_of_its_epoch() {
    for (from, epoch, is_accepted) in
        [('a', 1, true), ('a', 2, false), ('a', 0, false), ('c', 1, false), ('x', 1, false)]
    {
        let (mut copy, stream) = (member('b', &record("abc", "abc"), Content::Whole), StreamId(1));
        let out = feed(&mut copy, 0, [In::Hello { stream, from: node(from), epoch }, In::Durable { stream, seq: 1 }]);
        let accepted = vec![Out::Accept(stream), Out::Ack { stream, seq: 1 }];
        assert_eq!(out, if is_accepted { accepted } else { vec![Out::Close(stream)] }, "{from} {epoch}");
    }
}

#[test]
fn a_node_without_a_state_does_not_act_on_a_watch() {
    let (mut wiped, stream) = (Member::new(node('b'), None, Content::Missing), StreamId(1));
    let out = feed(&mut wiped, 0, [In::Record(record("ab", "ab")), In::Hello { stream, from: node('a'), epoch: 1 }]);
    assert_eq!(out, [Out::Request(Request::Enter), Out::Close(stream)]);
}

#[test]
fn a_node_ignores_a_late_record_from_before_a_restore() {
    let record = record("ab", "ab");
    let mut primary = member('a', &record, Content::Whole);
    let late = applied(&record, 'a', &set_in_sync(&record, "a"));
    let out = feed(&mut primary, 0, [In::Record(record.clone().in_generation(1)), late, In::Sync(1)]);
    assert!(!confirms(&out) && primary.record() == Some(&record), "{out:?}");
}

#[test]
fn a_primary_leads_only_with_the_best_data() {
    for (content, in_sync, leads) in [
        (Content::Whole, "ab", true),
        (Content::Suspect, "ab", false),
        (Content::Suspect, "a", true),
        (Content::Damaged, "a", false),
        (Content::Missing, "a", false),
    ] {
        let out = feed(&mut member('a', &record("ab", in_sync), content), 0, []);
        assert_eq!(out.contains(&Out::Lead { is_proven: false }), leads, "{content:?} {in_sync}");
        assert!(leads || out == [Out::Request(Request::Leave { version: 1 })], "{out:?}");
    }
}

#[test]
fn a_copy_is_waited_for_while_a_request_can_still_add_it() {
    let record = record("ab", "a");
    let mut primary = member('a', &record, Content::Whole);
    let out = feed(&mut primary, 0, [acked(0)]);
    let [.., Out::Store(stored), Out::Request(request)] = &out[..] else { panic!("{out:?}") };
    assert_eq!(*request, set_in_sync(&record, "ab"));

    // The answer is lost, the copy falls silent, and the primary restarts.
    let mut primary = Member::new(node('a'), Some((**stored).clone()), Content::Whole);
    let out = feed(&mut primary, 0, [In::Sync(1), In::Record(record.clone())]);
    assert!(!confirms(&out) && out.contains(&Out::Request(set_in_sync(&record, "a"))), "{out:?}");
    assert!(confirms(&feed(&mut primary, 1, [applied(&record, 'a', &set_in_sync(&record, "a"))])));
}

#[test]
fn a_cut_off_primary_confirms_nothing_and_fences_until_it_is_heard() {
    let record = record("ab", "ab");
    let mut primary = member('a', &record, Content::Whole);
    assert!(feed(&mut primary, 0, [acked(0)]).contains(&Out::Unfence), "a healthy set needs no control plane");
    let out = feed(&mut primary, SILENCE_MS, [In::Reachable, In::Sync(1)]);
    assert!(!confirms(&out) && out.contains(&Out::Request(set_in_sync(&record, "a"))), "{out:?}");
    assert!(feed(&mut primary, FENCE_MS, []).contains(&Out::Fence) && !primary.may_mount());
    let out = feed(&mut primary, FENCE_MS, [applied(&record, 'a', &set_in_sync(&record, "a"))]);
    assert!(confirms(&out) && out.contains(&Out::Unfence));
}

#[test]
fn a_silent_copy_that_cannot_be_dropped_is_reported() {
    let record = Record { min_copies: 2, ..record("ab", "ab") };
    let mut primary = member('a', &record, Content::Whole);
    let mut described = |ms, inputs: &[In], record: &Record| {
        feed(&mut primary, ms, inputs.to_vec());
        let mut reports = Reports::default();
        reports.set(&node('a'), Report { silent: primary.silent(), ..Report::default() });
        reports.prune(record);
        (reports.describe(record, &node('b')), reports.to_json().is_some())
    };
    assert_eq!(described(0, &[], &record), ("in sync".to_owned(), false));
    assert_eq!(described(SILENCE_MS, &[], &record), ("in sync, but not responding".to_owned(), true));
    assert_eq!(described(SILENCE_MS, &[], &self::record("ab", "a")), ("stale".to_owned(), false));
    assert_eq!(described(SILENCE_MS, &[acked(0)], &record), ("in sync".to_owned(), false));
}

#[test]
fn a_handover_waits_for_the_pod_and_for_its_unsynced_changes() {
    let record = record("ab", "ab").set_successor(Some(&node('b'))).unwrap();
    let (mut primary, request) = (member('a', &record, Content::Whole), Out::Request(Request::HandOver { version: 2 }));
    let out = feed(&mut primary, 0, [In::Busy, acked(0), In::Idle(7), acked(6)]);
    assert!(out.contains(&Out::Flush(LinkId(1))) && !out.contains(&request) && !primary.may_mount());
    assert!(feed(&mut primary, 0, [acked(7)]).contains(&request));
}

#[test]
fn a_restore_finds_the_newest_record_or_leaves_newer_data_alone() {
    let backup = record("ab", "ab");
    let newest = backup.fail_over(&node('b')).unwrap();
    let recall = |known: Option<&Record>| Request::Recall { record: known.cloned().map(Box::new), asked: nodes("") };
    let half = backup.clone().in_generation(1).apply(&node('a'), &recall(Some(&backup))).unwrap();
    assert_eq!(half.apply(&node('b'), &recall(None)), Err(Refusal::Restoring), "it may have led before it was wiped");
    let found = half.apply(&node('b'), &recall(Some(&newest))).unwrap();
    assert_eq!((found.generation, &found.primary, &found.restore), (1, &node('b'), &None));

    let missed = record("ab", "a").in_generation(1).apply(&node('a'), &recall(None)).unwrap();
    let (mut copy, stream) = (member('b', &Record { version: 5, ..backup }, Content::Whole), StreamId(1));
    let out = feed(&mut copy, 0, [In::Record(missed.clone()), In::Hello { stream, from: node('a'), epoch: 1 }]);
    assert!(out == [Out::Close(stream)] && copy.fault() == Some(DIVERGED), "{out:?}");
    let promoted = missed.force(&node('b')).unwrap();
    assert!(feed(&mut copy, 0, [In::Record(promoted.clone())]).contains(&Out::Lead { is_proven: false }));

    let mut reports = Reports::default();
    reports.set(&node('b'), Report { fault: Some(DIVERGED.to_owned()), ..Report::default() });
    for (record, diverged) in [(&missed, 1), (&promoted, 0)] {
        reports.prune(record);
        assert_eq!(reports.diverged().count(), diverged);
    }
}

#[test]
fn a_restore_goes_on_with_the_surviving_copy_only_if_no_other_node_can_have_newer_data() {
    // The members, those in sync, those that have offered their records, the lost ones, and those with data.
    for (case, expected) in [
        (["ab", "ab", "b", "a", "b"], Some("b")),
        (["ab", "ab", "a", "b", "a"], Some("a")),
        (["abc", "abc", "bc", "a", "bc"], Some("bc")),
        (["ab", "ab", "b", "", "b"], None),
        (["ab", "ab", "", "a", "b"], None),
        (["ab", "ab", "", "ab", ""], None),
        (["abc", "abc", "b", "a", "b"], None),
        (["abc", "ab", "b", "a", "bc"], None),
    ] {
        let [members, in_sync, heard, lost, with_data] = case;
        let backup = record(members, in_sync);
        let recall = Request::Recall { record: Some(Box::new(backup.clone())), asked: nodes("") };
        let search =
            heard.chars().fold(backup.clone().in_generation(1), |it, by| it.apply(&node(by), &recall).unwrap());
        assert_eq!(Reports::default().describe(&search, &node('a')) == "primary", heard == "a", "{case:?}");
        let ended = search.without_lost(&nodes(lost), &nodes(with_data)).ok();
        assert_eq!(ended.as_ref().map(|it| it.in_sync.clone()), expected.map(nodes), "{case:?}");
        let Some(ended) = ended else { continue };
        assert!(!ended.has_missed(&backup) && ended.has_missed(&Record { version: 2, ..backup }), "{case:?}");
        assert!(ended.leader().is_some() || ended.fail_over(&node('b')).is_ok_and(|it| !it.forced), "{case:?}");
    }
}

#[test]
fn a_node_whose_disk_is_older_than_the_record_knows_does_not_lead() {
    let old = record("ab", "a");
    let later = Record { epoch: 3, ..old.clone() };
    let (mut primary, mut out) = (member('a', &old, Content::Whole), Vec::new());
    primary.handle(Time::from_ms(0), applied(&later, 'a', &set_in_sync(&later, "a")), &mut out);
    assert!(matches!(&out[..], [Out::Store(_), Out::Request(Request::Leave { .. })]), "{out:?}");
    assert!(primary.fault().unwrap().contains("older data"));
}

#[test]
fn a_copy_stays_in_sync_only_while_its_comparison_goes_on() {
    let record = record("ab", "ab");
    let (mut primary, drop) = (member('a', &record, Content::Whole), Out::Request(set_in_sync(&record, "a")));
    feed(&mut primary, 0, [In::Busy, acked(0), In::LinkClosed(LinkId(1))]);
    for ms in [2000, 4000, 6000] {
        assert!(!feed(&mut primary, ms, [In::Reachable, In::Comparing(node('b'))]).contains(&drop));
    }
    assert!(feed(&mut primary, 6000 + SILENCE_MS, [In::Reachable]).contains(&drop));
}
