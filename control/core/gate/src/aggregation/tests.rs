//! Tests of the discovery documents and conditions derived from APIServices.

use super::*;
use dhow_state::{Expect, HistoryMax, Key, Op, State, Txn};

fn service(name: &str, priority: i64, available: bool) -> Tree {
    let (version, group) = name.split_once('.').unwrap();
    json!({
        "metadata": {"name": name},
        "spec": {"group": group, "version": version, "groupPriorityMinimum": priority, "versionPriority": 10,
            "service": {"namespace": "a", "name": "api", "port": 443}},
        "status": {"conditions": [{"type": "Available", "status": if available { "True" } else { "False" }}]},
    })
}

fn put(state: &mut State, resource: &str, namespace: &str, tree: &Tree) {
    let key = Key::new(resource, namespace, meta::name(tree));
    let op = Op::Put { key, value: tree.to_string().into(), expect: Expect::Any, expires: None };
    state.apply(state.index() + 1, &Txn::one(op)).unwrap();
}

#[test]
fn discovery_has_the_groups_of_other_servers() {
    let mut state = State::new(HistoryMax::default());
    for service in [service("v1.a.example", 10, false), service("v1.b.example", 20, true), service("v9.apps", 5, true)]
    {
        put(&mut state, API_SERVICES, "", &service);
    }
    let kinds = Kinds::built_in();
    put(&mut state, API_SERVICES, "", &local_services(kinds)[0]);
    let remotes = Remotes::read(&state);
    assert_eq!(remotes.all().len(), 3);
    assert!(remotes.find("b.example", "v1").is_some() && remotes.find("", "v1").is_none());

    let mut groups = discovery::api_group_list(kinds);
    add_to_groups(&mut groups, &remotes);
    let names: Vec<&str> = meta::list(&groups, "groups").iter().map(|group| meta::text(group, "name")).collect();
    assert_eq!(names[names.len() - 2..], ["b.example", "a.example"]);
    let apps = group(discovery::api_group(kinds, "apps"), "apps", &remotes).unwrap();
    assert_eq!(apps["versions"][1]["groupVersion"], "apps/v9");
    assert_eq!(apps["preferredVersion"]["version"], "v1");
    assert_eq!(group(None, "a.example", &remotes).unwrap()["kind"], "APIGroup");
    assert!(group(None, "c.example", &remotes).is_none());

    let list = json!({"resources": [
        {"name": "flunders", "singularName": "flunder", "namespaced": true, "kind": "Flunder", "verbs": ["get"]},
        {"name": "flunders/status", "singularName": "", "namespaced": true, "kind": "Flunder", "verbs": ["update"]},
    ]});
    let resources = aggregated_resources(&list, remotes.find("b.example", "v1").unwrap());
    assert_eq!(resources[0]["subresources"][0]["subresource"], "status");
    let learned = RemoteDiscovery { resources: BTreeMap::from([("v1.b.example".to_owned(), (resources, true))]) };
    let mut document = discovery::aggregated_groups(kinds, "v2");
    add_to_aggregated(&mut document, &remotes, &learned);
    let version = |group: &str| {
        let items = meta::list(&document, "items").iter();
        let group = items.clone().find(|item| meta::text(item, "metadata.name") == group).unwrap();
        meta::list(group, "versions").last().unwrap().clone()
    };
    assert_eq!(
        (&version("a.example")["freshness"], &version("b.example")["freshness"]),
        (&json!("Stale"), &json!("Current"))
    );
    assert_eq!(version("b.example")["resources"][0]["responseKind"]["group"], "b.example");
}

#[test]
fn how_a_server_is_does_not_make_another_of_it() {
    let read = |services: &[Tree]| {
        let mut state = State::new(HistoryMax::default());
        services.iter().for_each(|service| put(&mut state, API_SERVICES, "", service));
        Remotes::read(&state)
    };
    let (a, b) = (service("v1.a.example", 10, false), service("v1.b.example", 20, true));
    let both = read(&[a.clone(), b.clone()]);
    assert!(both.has_servers_of(&read(&[service("v1.a.example", 10, true), b.clone()])));
    let mut moved = a;
    moved["spec"]["service"]["port"] = 444.into();
    assert!(!both.has_servers_of(&read(&[moved, b.clone()])));
    assert!(!both.has_servers_of(&read(&[b])) && !both.has_servers_of(&read(&[])));
}

#[test]
fn what_a_server_lacks_is_said_in_its_condition() {
    let mut state = State::new(HistoryMax::default());
    let of = service("v1.a.example", 10, false);
    let remote = Remote::read(&of).unwrap();
    let reason = |state: &State| find_fault(state, &remote).map(|health| health.reason);
    assert_eq!(reason(&state), Some("ServiceNotFound"));
    let ports = |port: i64| json!({"metadata": {"name": "api", "namespace": "a"}, "spec": {"ports": [{"port": port}]}});
    put(&mut state, "services", "a", &ports(80));
    assert_eq!(reason(&state), Some("ServicePortError"));
    put(&mut state, "services", "a", &ports(443));
    assert_eq!(reason(&state), Some("EndpointsNotFound"));
    let slice = |ready: bool| {
        json!({"metadata": {"name": "s", "namespace": "a", "labels": {"kubernetes.io/service-name": "api"}},
            "ports": [{"port": 8443}], "endpoints": [{"addresses": ["10.0.0.1"], "conditions": {"ready": ready}}]})
    };
    put(&mut state, "endpointslices.discovery.k8s.io", "a", &slice(false));
    assert_eq!(reason(&state), Some("MissingEndpoints"));
    put(&mut state, "endpointslices.discovery.k8s.io", "a", &slice(true));
    assert_eq!(reason(&state), None);

    let well = Health { is_available: true, reason: "Passed", message: "all checks passed".to_owned() };
    let mut live = of;
    live["status"] = status(&live, &well, "2026-01-01T00:00:00Z").unwrap();
    assert_eq!(status(&live, &well, "2026-01-02T00:00:00Z"), None);
    let ill = Health::fault("FailedDiscoveryCheck", "no answer".to_owned());
    let ill = status(&live, &ill, "2026-01-03T00:00:00Z").unwrap();
    assert_eq!(ill["conditions"][0]["lastTransitionTime"], "2026-01-03T00:00:00Z");
}

#[test]
fn local_services_are_valid_and_known_by_their_label() {
    let services = local_services(Kinds::built_in());
    for service in &services {
        let kind = Kinds::built_in().by_kind("apiregistration.k8s.io/v1", "APIService").unwrap();
        let mut tree = service.clone();
        meta::set_uid(&mut tree, "u");
        kind.check_create(&tree).unwrap();
        assert!(!is_stale(service, &services) && is_stale(service, &[]));
    }
    assert!(services.iter().any(|service| meta::name(service) == "v1.") && services.len() > 15);
}

#[test]
fn headers_say_who_asks() {
    let mut user = User::authenticated("jane", ["ops".to_owned()]);
    user.extra.insert("example.com/Scope".to_owned(), vec!["a".to_owned(), "b".to_owned()]);
    let headers = user_headers(&user);
    let headers: Vec<(&str, &str)> = headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    assert_eq!(
        headers,
        [
            ("x-remote-user", "jane"),
            ("x-remote-group", "ops"),
            ("x-remote-group", "system:authenticated"),
            ("x-remote-extra-example.com%2FScope", "a"),
            ("x-remote-extra-example.com%2FScope", "b"),
        ]
    );
}
