//! Tests that control nodes keep a node of a Site alive by its heartbeats, and that its Node says why it was gone.
//! Any other node renews its Lease itself.

use crate::harness::{eventually, own_address, reserve_processors};
use crate::members::Member;
use std::collections::BTreeSet;

const SITE: &str = "{apiVersion: dhow.dev/v1alpha1, kind: Site, metadata: {name: shop}, spec: {heartbeatInterval: 1s}}";

fn get(member: &Member, object: &[&str], path: &str) -> Result<String, String> {
    let text = member.try_dhow(&[&["get"], object, &["-o", &format!("jsonpath={{{path}}}")]].concat())?;
    Ok(text.trim().to_owned())
}

fn ready(member: &Member, field: &str) -> Result<String, String> {
    get(member, &["node", "till"], &format!(".status.conditions[?(@.type==\"Ready\")].{field}"))
}

fn wait_for_ready(member: &Member, field: &str, end: &str) {
    eventually(|| ready(member, field).and_then(|found| if found.ends_with(end) { Ok(()) } else { Err(found) }));
}

/// The agent itself renews at most every 10 s, so ten renewals within the time limit are those of control nodes.
fn wait_for_renewals(member: &Member) {
    let mut times = BTreeSet::new();
    eventually(|| {
        times.insert(get(member, &["lease", "till", "-n", "kube-node-lease"], ".spec.renewTime")?);
        if times.len() > 10 { Ok(()) } else { Err(format!("{times:?}")) }
    });
}

#[test]
fn a_node_that_loses_its_site_renews_its_lease_without_repeating_its_status() {
    let dir = tempfile::tempdir().unwrap();
    let member = Member::first(dir.path());
    let file = dir.path().join("site.yaml");
    std::fs::write(&file, SITE).unwrap();
    eventually(|| member.try_dhow(&["apply", "-f", file.to_str().unwrap()]));
    let data = dir.path().join("till");
    let token = member.dhow(&["token", "create", "--agent", "--site", "shop"]);
    let mut till = member.agent_with(token.trim(), &data, "till").flag("--node-ip", own_address(&data).to_string());
    let _agent = till.start().unwrap();
    let lease = |field: &str| get(&member, &["lease", "till", "-n", "kube-node-lease"], &format!(".spec.{field}"));
    let wait_for_duration = |seconds: &str| {
        eventually(|| lease("leaseDurationSeconds").and_then(|found| (found == seconds).then_some(()).ok_or(found)));
    };
    wait_for_duration("13");
    member.dhow(&["delete", "-f", file.to_str().unwrap()]);
    wait_for_duration("40");

    // A renewal that the agent takes for a failure is repeated with a status.
    eventually(|| {
        let reported = ready(&member, "lastHeartbeatTime")?;
        let renewed = lease("renewTime")?;
        eventually(|| lease("renewTime").and_then(|found| (found != renewed).then_some(()).ok_or(found)));
        let since = ready(&member, "lastHeartbeatTime")?;
        (since == reported).then_some(()).ok_or(since)
    });
    assert_eq!(lease("leaseDurationSeconds").unwrap(), "40");
}

#[test]
fn heartbeats_outlast_the_leader_and_the_node_says_why_they_stopped() {
    let _processors = reserve_processors();
    let dir = tempfile::tempdir().unwrap();
    let mut first = Member::first(dir.path());
    let others = ["b", "c"].map(|name| Member::join(dir.path(), name, &first, &[]));
    let file = dir.path().join("site.yaml");
    std::fs::write(&file, SITE).unwrap();
    eventually(|| first.try_dhow(&["apply", "-f", file.to_str().unwrap()]));
    let (data, token) = (dir.path().join("till"), first.dhow(&["token", "create", "--agent", "--site", "shop"]));
    let member = &others[0];
    let mut till = member.agent_with(token.trim(), &data, "till").flag("--node-ip", own_address(&data).to_string());
    let agent = till.start().unwrap();
    wait_for_ready(member, "message", "dhow agent is ready");
    eventually(|| {
        let list = first.try_dhow(&["member", "list"])?;
        if list.matches("voter").count() == 2 { Ok(()) } else { Err(list) }
    });

    first.kill();
    wait_for_renewals(member);
    assert_eq!(ready(member, "status").unwrap(), "True");

    drop(agent);
    let _agent = till.start().unwrap();
    wait_for_ready(member, "message", ": the agent was restarted");
}
