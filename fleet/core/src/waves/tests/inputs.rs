//! Windows, settings and the stored format.

use dhow_api::Tree;
use dhow_types::Time;
use serde_json::json;

use crate::waves::config::Ledger;
use crate::waves::{Controls, Rollout, Settings, Status, Window, agents, is_approval_spent};

fn site(text: &str) -> Tree {
    let words: Vec<&str> = text.split(' ').collect();
    json!({"spec": {"updateWindow": {"start": words[0], "end": words[1], "timeZone": words[2], "days": words[3..]}}})
}

#[test]
fn a_window_follows_local_time() {
    let time = |text: &str| Time::parse(&format!("2026-{text}:00Z")).unwrap();
    for (window, now, is_open, change) in [
        ("22:00 04:00 Europe/Berlin", "01-01T20:59", false, "01-01T21:00"),
        ("22:00 04:00 Europe/Berlin", "01-01T21:00", true, "01-02T03:00"),
        ("22:00 04:00 Europe/Berlin", "01-02T03:00", false, "01-02T21:00"),
        // The day is that of the start. January 3 is a Saturday.
        ("22:00 4:00 UTC Fri", "01-03T01:00", true, "01-03T04:00"),
        ("22:00 04:00 UTC Fri", "01-03T23:00", false, "01-09T22:00"),
        ("00:00 00:00 Asia/Kolkata Sun", "01-03T18:30", true, "01-04T18:30"),
        // Clocks skip 02:00 to 03:00 on March 29, and repeat it on October 25.
        ("22:00 04:00 Europe/Berlin", "03-28T21:00", true, "03-29T02:00"),
        ("02:00 03:00 Europe/Berlin Sun", "03-22T02:00", false, "04-05T00:00"),
        ("02:00 02:30 Europe/Berlin", "03-29T01:00", true, "03-29T01:30"),
        ("02:00 03:00 Europe/Berlin", "10-25T00:00", true, "10-25T02:00"),
    ] {
        let parsed = Window::of(&site(window)).unwrap().unwrap();
        let found = (parsed.is_open(time(now)), parsed.next_change(time(now)));
        assert_eq!(found, (is_open, Some(time(change))), "{window} at {now}");
    }
    assert!(!Window::closed().is_open(time("01-01T00:00")));
}

#[test]
fn an_invalid_window_names_its_field() {
    for (window, field) in [
        ("10pm 04:00 UTC", "start"),
        ("22:00 24:00 UTC", "end"),
        ("22:00 04:00 Berlin", "timeZone"),
        ("22:00 04:00 UTC Monday", "days"),
    ] {
        assert_eq!(Window::of(&site(window)).unwrap_err().path, format!("spec.updateWindow.{field}"));
    }
}

#[test]
fn both_kinds_have_the_same_settings() {
    let set = json!({"metadata": {"annotations": {"dhow.dev/waves": "true", "dhow.dev/waves-first-size": "2",
        "dhow.dev/waves-first-sites": "a, node/b,\n", "dhow.dev/waves-batch-size": " 3", "dhow.dev/waves-pause": "1m",
        "dhow.dev/waves-max-failures": "4", "dhow.dev/waves-timeout": "5s", "dhow.dev/waves-approval": "true",
        "dhow.dev/waves-nodes-per-site": "6"}}});
    let update = json!({"spec": {"version": "1.0.0", "nodesPerSite": 6, "waves": {"firstSites": ["a", "node/b"],
        "firstSize": 2, "batchSize": 3, "pause": "1m", "maxFailures": 4, "timeout": "5s", "approval": true}}});
    let expected = Settings {
        first_sites: vec!["a".to_owned(), "node/b".to_owned()],
        first_size: 2,
        batch_size: 3,
        max_failures: 4,
        nodes_per_site: 6,
        pause_ms: 60_000,
        timeout_ms: 5_000,
        approval: true,
    };
    assert_eq!(agents::Spec::of(&update).unwrap().settings, expected);
    assert_eq!(Settings::of_daemon_set(&set, &mut Vec::new()), Some(expected));
}

#[test]
fn invalid_annotations_are_explained_and_leave_waves_on() {
    for (key, value, expected) in [
        ("waves", "yes", "must be \"true\" or \"false\""),
        ("waves-batch", "1", "unknown setting"),
        ("waves-batch-size", "0", "from 1 to 100000"),
        ("waves-batch-size", "10%", "whole number"),
        ("waves-pause", "10", "such as 90s"),
        ("waves-pause", "-1s", "from 0s"),
        ("waves-timeout", "721h", "to 720h"),
        ("waves-first-sites", "a b", "with commas"),
        ("rollout-paused", "1", "must be \"true\""),
        ("rollout-approved", "true", "the approved version"),
    ] {
        let mut set = json!({"metadata": {"annotations": {"dhow.dev/waves": "true"}}});
        set["metadata"]["annotations"][format!("dhow.dev/{key}")] = value.into();
        let mut faults = Vec::new();
        assert!(Settings::of_daemon_set(&set, &mut faults).is_some());
        Controls::of(&set, &mut faults);
        assert!(matches!(&faults[..], [it] if it.path.contains(key) && it.detail.contains(expected)), "{faults:?}");
    }
}

#[test]
fn an_approval_ends_with_its_rollout() {
    for field in ["version", "template"] {
        // The annotation before and after a write that changes the revision `1` to `next`.
        for (before, after, next, expected) in
            [("1", "1", "2", true), ("1", "1", "1", false), ("2", "2", "2", false), ("1", "2", "2", false)]
        {
            let object = |approved: &str, wanted: &str| {
                json!({"metadata": {"annotations": {"dhow.dev/rollout-approved": approved}}, "spec": {field: wanted},
                    "status": {"record": {"format": 1, "revision": "1"}}})
            };
            let is_spent = is_approval_spent(&object(before, "1"), &object(after, next));
            assert_eq!(is_spent, expected, "{field}: {before} {after} {next}");
        }
    }
}

#[test]
fn format_1_is_kept_and_others_are_ignored() {
    let record = json!({"format": 1, "revision": "b", "attempt": 7, "completed": ["a"], "undoing": true,
        "waves": [["s"], []], "preferred": ["s"], "observedSince": 5, "started": {"n": 4}, "failures": {"n": "why"},
        "accepted": ["n"], "excused": ["m"], "resumed": "6"});
    assert_eq!(json!(Status::of(&json!({"status": {"record": record}})).unwrap().record), record);
    assert_eq!(Status::of(&json!({"status": {"record": {"format": 2}}})), None);

    let stored = Status::of(&json!({"status": {"record": record}})).unwrap().record;
    let (settings, controls, windows) = (&Settings::default(), &Controls::default(), &[].into());
    let now = Time::default();
    let rollout = Rollout {
        revision: "b",
        scope: "x",
        leader_since: now,
        baseline: None,
        settings,
        controls,
        members: &[],
        windows,
    };
    let mut migrated = record;
    (migrated["scope"], migrated["waves"]) = (json!("x"), json!([["s"]]));
    assert_eq!(json!(stored.follow(&rollout, now)), migrated);
}

#[test]
fn a_stored_ledger_is_read_and_written_unchanged() {
    let stored = json!({"format": 1, "wanted": "h-2", "count": 2, "revisions": ["g", "h", "h-2"],
        "objects": {"configmaps/a/": "v,,w", "secrets/b/.node.n": ",-,"}, "undone": {"configmaps/a/": "x"}});
    let ledger = Ledger::from_json(&stored.to_string()).unwrap();
    let pins = json!(ledger.revisions.values().map(|pins| &**pins).collect::<Vec<_>>());
    let later = |version: &str| json!({"configmaps/a/": version, "secrets/b/.node.n": ""});
    assert_eq!(pins, json!([{"configmaps/a/": "v"}, later("v"), later("w")]));
    assert_eq!(serde_json::from_str::<Tree>(&ledger.to_json()).unwrap(), stored);
    for (field, value) in [("format", json!(2)), ("revisions", json!(vec![""; 200_000]))] {
        let mut other = stored.clone();
        other[field] = value;
        assert_eq!(Ledger::from_json(&other.to_string()), None, "{field}");
    }
}
