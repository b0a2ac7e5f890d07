//! Tests of lists, watches and their options.

use super::*;
use crate::RequestInfo;
use crate::list::list;
use crate::watch::{EventType, event};

#[test]
fn pages_of_a_list_show_one_state() {
    let mut cluster = Cluster::new();
    for name in ["a", "b", "c", "d", "e"] {
        cluster.create("configmaps", config_map(name)).unwrap();
    }
    let kind = Kinds::built_in().by_group_resource("configmaps").unwrap();
    let read = |cluster: &Cluster, query: &str| {
        let options = options::list_options(kind, &Query::parse(query)).unwrap();
        list(&cluster.state, kind, Some("default"), &options, cluster.now)
    };
    let names = |page: &crate::list::Page| page.items.iter().map(|o| o.key.name.to_string()).collect::<Vec<_>>();
    let first = read(&cluster, "limit=2").unwrap();
    assert_eq!((names(&first), first.remaining), (vec!["a".to_owned(), "b".to_owned()], Some(3)));
    // Between the pages, one goes, one comes, one changes.
    cluster.delete("configmaps", "c", &DeleteOptions::default()).unwrap();
    cluster.create("configmaps", config_map("bb")).unwrap();
    cluster.merge("configmaps", "d", json!({"data": {"a": "2"}})).unwrap();
    let second = read(&cluster, &format!("limit=2&continue={}", first.resume.unwrap())).unwrap();
    assert_eq!((names(&second), second.remaining), (vec!["c".to_owned(), "d".to_owned()], Some(1)));
    assert_eq!(second.revision, first.revision);
    assert_eq!(second.items[1].tree()["data"], json!({"a": "1"}));
    let third = read(&cluster, &format!("limit=2&continue={}", second.resume.unwrap())).unwrap();
    assert_eq!((names(&third), third.resume, third.remaining), (vec!["e".to_owned()], None, None));
    let exact = format!("resourceVersionMatch=Exact&resourceVersion={}", first.revision);
    assert_eq!(names(&read(&cluster, &exact).unwrap()), ["a", "b", "c", "d", "e"]);
    assert_eq!(names(&read(&cluster, "fieldSelector=metadata.name%3Dbb").unwrap()), ["bb"]);
    let future = read(&cluster, "resourceVersion=99999999&resourceVersionMatch=NotOlderThan").unwrap_err();
    assert_eq!(
        (future.error.code, future.error.message.starts_with("Timeout: Too large resource version")),
        (504, true)
    );
}

#[test]
fn a_list_that_takes_too_long_goes_on_in_another_state() {
    let mut cluster = Cluster::new();
    for name in ["a", "b", "c", "d", "e"] {
        cluster.create("configmaps", config_map(name)).unwrap();
    }
    let kind = Kinds::built_in().by_group_resource("configmaps").unwrap();
    let begun = cluster.now;
    let read = |cluster: &Cluster, resume: &str, after_s: u64| {
        let options = options::list_options(kind, &Query::parse(&format!("limit=1&continue={resume}"))).unwrap();
        list(&cluster.state, kind, Some("default"), &options, begun + after_s * 1000)
    };
    let first = read(&cluster, "", 0).unwrap();
    // An earlier release wrote no time into its tokens.
    let timeless =
        options::Continue { since: None, ..options::Continue::decode(first.resume.as_ref().unwrap()).unwrap() };
    // Five minutes count from the first page, not from the last.
    let second = read(&cluster, &first.resume.clone().unwrap(), 200).unwrap();
    cluster.create("configmaps", config_map("bb")).unwrap();
    for (token, after_s, want) in [
        (first.resume.clone().unwrap(), 299, Some("b")),
        (first.resume.unwrap(), 300, None),
        (second.resume.clone().unwrap(), 299, Some("c")),
        (second.resume.clone().unwrap(), 300, None),
        (timeless.encode(), 3600, Some("b")),
    ] {
        let found = read(&cluster, &token, after_s);
        let name = found.as_ref().ok().map(|page| &*page.items[0].key.name);
        assert_eq!(name, want, "{after_s}");
        assert!(found.as_ref().map_or_else(|error| error.error.code == 410 && error.resume.is_some(), |_| true));
    }
    // What came since is shown, and the pages that follow show one state again.
    let inconsistent = read(&cluster, &second.resume.unwrap(), 300).unwrap_err().resume.unwrap();
    let third = read(&cluster, &inconsistent, 4000).unwrap();
    assert_eq!((&*third.items[0].key.name, third.remaining), ("bb", Some(3)));
    assert!(third.revision > first.revision);
    cluster.delete("configmaps", "c", &DeleteOptions::default()).unwrap();
    let fourth = read(&cluster, &third.resume.unwrap(), 4299).unwrap();
    assert_eq!((&*fourth.items[0].key.name, fourth.remaining, fourth.revision), ("c", Some(2), third.revision));
}

#[test]
fn who_leaves_a_selection_is_deleted_for_its_watchers() {
    let mut cluster = Cluster::new();
    let kind = Kinds::built_in().by_group_resource("configmaps").unwrap();
    let start = cluster.state.revision();
    cluster.create("configmaps", config_map("a")).unwrap();
    for label in ["x", "x", "y"] {
        cluster.merge("configmaps", "a", json!({"metadata": {"labels": {"l": label}}, "data": {"n": label}})).unwrap();
    }
    cluster.merge("configmaps", "a", json!({"metadata": {"labels": {"l": "x"}}})).unwrap();
    cluster.delete("configmaps", "a", &DeleteOptions::default()).unwrap();
    let options = options::watch_options(kind, &Query::parse("labelSelector=l%3Dx"), "").unwrap();
    let seen: Vec<(EventType, String)> = cluster
        .state
        .since(start)
        .unwrap()
        .filter_map(|change| event(&options.selection, change))
        .map(|(ty, shown)| {
            let tree = shown.tree();
            (ty, format!("{} {}", meta::label(&tree, "l").unwrap_or("-"), meta::resource_version(&tree)))
        })
        .collect();
    let want = [
        (EventType::Added, "x 3"),
        (EventType::Deleted, "x 4"),
        (EventType::Added, "x 5"),
        (EventType::Deleted, "x 6"),
    ];
    assert_eq!(seen, want.map(|(ty, text)| (ty, text.to_owned())));
}

#[test]
fn bad_options_are_refused_as_upstream_does() {
    let kind = Kinds::built_in().by_group_resource("pods").unwrap();
    for (query, watch, want) in [
        (
            "resourceVersion=abc",
            false,
            "invalid resource version: resourceVersion: Invalid value: \"abc\": strconv.ParseUint: parsing \"abc\": \
             invalid syntax",
        ),
        (
            "resourceVersionMatch=Exact",
            false,
            "ListOptions.meta.k8s.io \"\" is invalid: resourceVersionMatch: Forbidden: resourceVersionMatch is \
             forbidden unless resourceVersion is provided",
        ),
        (
            "sendInitialEvents=true&resourceVersionMatch=NotOlderThan",
            false,
            "ListOptions.meta.k8s.io \"\" is invalid: [resourceVersionMatch: Forbidden: resourceVersionMatch is \
             forbidden unless resourceVersion is provided, sendInitialEvents: Forbidden: sendInitialEvents is \
             forbidden for list]",
        ),
        (
            "watch=1&sendInitialEvents=true",
            true,
            "ListOptions.meta.k8s.io \"\" is invalid: resourceVersionMatch: Forbidden: sendInitialEvents requires \
             setting resourceVersionMatch to NotOlderThan",
        ),
        ("fieldSelector=spec.replicas%3D1", false, "field label not supported: spec.replicas"),
    ] {
        let query = Query::parse(query);
        let error = if watch {
            options::watch_options(kind, &query, "").unwrap_err()
        } else {
            options::list_options(kind, &query).unwrap_err()
        };
        assert_eq!(error.message, want);
    }
    for (query, want) in [
        (
            "dryRun=foo",
            "CreateOptions.meta.k8s.io \"\" is invalid: dryRun: Unsupported value: [\"foo\"]: supported values: \"All\"",
        ),
        (
            "fieldValidation=foo",
            "CreateOptions.meta.k8s.io \"\" is invalid: fieldValidation: Unsupported value: \"foo\": supported values: \
             \"\", \"Ignore\", \"Strict\", \"Warn\"",
        ),
    ] {
        assert_eq!(options::write_options("CreateOptions", &Query::parse(query)).unwrap_err().message, want);
    }
}

#[test]
fn no_request_takes_longer_than_its_client_waits_and_a_minute() {
    let limit = |path: &str, query: &str| {
        let query = Query::parse(query);
        options::time_limit_ms(&RequestInfo::parse("GET", path, &query), &query).map_err(|error| error.message)
    };
    let pods = "/api/v1/namespaces/a/pods";
    for (path, query, ms) in [
        (pods, "timeout=1.5s", Some(1500)),
        (pods, "timeout=10us", Some(1)),
        (pods, "timeout=0s", Some(60_000)),
        (pods, "timeout=-1s", Some(60_000)),
        (pods, "timeout=1h", Some(60_000)),
        (pods, "limit=5", Some(60_000)),
        ("/apis/example.com/v1", "timeout=32s", Some(32_000)),
        (pods, "timeout=1s&watch=true", None),
        ("/api/v1/namespaces/a/pods/b/log", "timeout=1s", None),
        ("/version", "timeout=1s", None),
    ] {
        assert_eq!(limit(path, query), Ok(ms), "{path}?{query}");
    }
    let words = "invalid timeout specified in the request URL - time: invalid duration \"soon\"";
    for path in [pods, "/version", "/healthz"] {
        assert_eq!(limit(path, "timeout=soon"), Err(words.to_owned()));
    }
}
