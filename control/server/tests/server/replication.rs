//! Replication: every control node serves acknowledged writes, and two of three keep the cluster available.

use crate::rig::{CONFIG_MAPS, admin, anywhere, push};
use crate::trio::{PATIENCE, Trio, acknowledged, answered, config, created, roles, shows};
use dhow_client::{Client, PatchType};
use dhow_server::{Config, Join, Server};
use http::Method;
use serde_json::{Value, json};
use std::time::Duration;
use tempfile::TempDir;

fn names(list: &Value) -> Vec<&str> {
    list["items"].as_array().unwrap().iter().map(|item| item["metadata"]["name"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_one_acknowledges_all_show_and_two_go_on_without_the_third() {
    let mut trio = Trio::start().await;
    for at in 0..3 {
        acknowledged(trio.server(at), &format!("from-{at}")).await;
        for other in 0..3 {
            shows(trio.server(other), &format!("from-{at}")).await;
        }
    }
    // Each member's kubeconfig knows the others to fall back on.
    for (at, other) in [(0, 2), (2, 0)] {
        let mut kubeconfigs = trio.server(at).kubeconfigs();
        let named = format!("- name: dhow-m{}\n  cluster:\n    server: {}\n", other + 1, trio.server(other).url());
        let named = tokio::time::timeout(PATIENCE, kubeconfigs.wait_for(|text| text.contains(&named))).await;
        assert!(named.is_ok(), "{}", trio.server(at).admin_kubeconfig());
    }
    // All serve the API by the cluster's own service.
    let path = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
    for at in 0..3 {
        let port = u64::from(trio.server(at).local_addr().port());
        let has_port = |slices: &Value| {
            let slices = slices["items"].as_array().unwrap();
            slices
                .iter()
                .any(|slice| slice["ports"][0]["port"] == port && slice["endpoints"][0]["conditions"]["ready"] == true)
        };
        trio.until_at(2, path, "each is an endpoint of the API", has_port).await;
    }
    let leader = trio.leader(1).await;
    let rest = (leader + 1) % 3;
    trio.servers[leader].take().unwrap().stop().await;
    acknowledged(trio.server(rest), "after").await;
    let client = admin(trio.server((leader + 2) % 3));
    let list = answered("the list", async || client.get(CONFIG_MAPS).await).await.unwrap();
    for name in ["after", "from-0", "from-1", "from-2"] {
        assert!(names(&list).contains(&name), "{name} in {:?}", names(&list));
    }
    // It comes back without a token, at another port, and the others learn where it is.
    let name = format!("m{}", leader + 1);
    let again = Server::start(config(trio.dirs[leader].path(), &name, anywhere())).await.unwrap();
    let url = again.url();
    shows(&again, "after").await;
    trio.servers[leader] = Some(again);
    trio.until(rest, "the member is there again", |list| {
        let members = list["members"].as_array().unwrap();
        members.iter().any(|member| member["address"] == url.as_str() && member["reachable"] == true)
    })
    .await;
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_in_the_place_of_the_apis_holds_up_nothing_else() {
    const SERVICES: &str = "/api/v1/namespaces/default/services";
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let within = |range: &str, name: &str, dir: &TempDir| {
        let service_cidr = Some(range.to_owned());
        Config { service_cidr, ..config(dir.path(), name, anywhere()) }
    };
    let first = Server::start(within("10.43.0.0/16", "m1", &dirs[0])).await.unwrap();
    let other = json!({"metadata": {"name": "other"}, "spec": {"clusterIP": "10.43.1.1", "ports": [{"port": 80}]}});
    created(&first, SERVICES, &other).await;
    // In this range the API's address is the other one's. No flag can change the range, so its record is replaced.
    let range = "10.43.1.0/24";
    let record = json!({"metadata": {"name": "ranges"}, "spec": {"serviceCidr": range, "clusterCidr": "10.64.0.0/10"}});
    let (key, value) = (dhow_state::Key::new("clusters.dhow.dev", "", "ranges"), record.to_string().into());
    let put = dhow_state::Op::Put { key, value, expect: dhow_state::Expect::Any, expires: None };
    first.replica().write(dhow_state::Txn::one(put)).await.unwrap();
    first.stop().await;
    let first = Server::start(within(range, "m1", &dirs[0])).await.unwrap();
    let kubernetes = format!("{SERVICES}/kubernetes");
    admin(&first).delete(&kubernetes, None).await.unwrap();
    first.stop().await;
    let first = Server::start(within(range, "m1", &dirs[0])).await.unwrap();
    let join = Some(Join { server: first.url(), token: first.create_member_token(Some("m2")).await.unwrap() });
    let second = Server::start(Config { join, ..within(range, "m2", &dirs[1]) }).await.unwrap();
    let both = Trio { servers: vec![Some(first), Some(second)], dirs: dirs.into() };
    let vote = |list: &Value| roles(list).iter().filter(|role| *role != "learner").count() == 2;
    both.until(0, "the leader lets the second vote", vote).await;
    let client = admin(both.server(0));
    assert!(answered("the service", async || client.get(&kubernetes).await).await.unwrap_err().is(404));
    answered("its removal", async || client.delete(&format!("{SERVICES}/other"), None).await).await.unwrap();
    let back = |service: &Value| service["spec"]["clusterIP"] == "10.43.1.1";
    both.until_at(0, &kubernetes, "the service is back", back).await;
    both.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_one_acknowledges_every_other_lets_change() {
    let trio = Trio::start().await;
    let leader = trio.leader(0).await;
    let others = [1, 2].map(|step| admin(trio.server((leader + step) % 3)));
    // Two of three are enough to acknowledge, so in some of these rounds the third does not know it yet.
    for round in 0..100 {
        let name = format!("c{round}");
        acknowledged(trio.server(leader), &name).await;
        let (path, change) = (format!("{CONFIG_MAPS}/{name}"), json!({"data": {"b": "2"}}));
        let (path, change) = (&path, &change);
        let changes =
            others.iter().map(|other| answered(path, async move || other.patch(path, PatchType::Merge, change).await));
        for changed in futures_util::future::join_all(changes).await {
            assert_eq!(changed.unwrap()["data"]["b"], "2");
        }
    }
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn controllers_run_on_whoever_leads() {
    let mut trio = Trio::start().await;
    let team = |name: &str| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
    let account = |name: &str| format!("/api/v1/namespaces/{name}/serviceaccounts/default");
    let leader = trio.leader(0).await;
    let (next, last) = ((leader + 1) % 3, (leader + 2) % 3);
    created(trio.server(next), "/api/v1/namespaces", &team("before")).await;
    trio.until_at(last, &account("before"), "the leader's controllers work", |_| true).await;
    trio.servers[leader].take().unwrap().stop().await;
    created(trio.server(last), "/api/v1/namespaces", &team("after")).await;
    trio.until_at(next, &account("after"), "the next leader's controllers work", |_| true).await;
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_outlives_the_member_that_it_was_pushed_to() {
    let mut trio = Trio::start().await;
    let digest = push(&admin(trio.server(0)), "team/app", "1.0", b"first").await;
    let digest_of = async |client: &Client, tag: &str| {
        let path = format!("/v2/team/app/manifests/{tag}");
        let answer = client.request(Method::HEAD, &path, "*/*", None).await.unwrap();
        answer.headers.get("docker-content-digest").map(|digest| digest.to_str().unwrap().to_owned())
    };
    // Another member serves it at once, whether it has fetched it already or not.
    assert_eq!(digest_of(&admin(trio.server(1)), "1.0").await, Some(digest.clone()));
    // A tag that moves is moved everywhere.
    let moved = push(&admin(trio.server(1)), "team/app", "1.0", b"second").await;
    assert_eq!(digest_of(&admin(trio.server(2)), "1.0").await, Some(moved.clone()));
    let store = |at: usize, digest: &str| trio.dirs[at].path().join("registry/blobs").join(&digest[7..]);
    let all_have = |at: usize| store(at, &digest).exists() && store(at, &moved).exists();
    let fetched = async {
        while !(0..3).all(all_have) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(PATIENCE, fetched).await.expect("all members fetch what was pushed to one");
    for at in [0, 1] {
        trio.servers[at].take().unwrap().stop().await;
    }
    // The last one serves it though nobody leads: what it has needs nobody's leave. Its answer to a tag is what it
    // knows.
    assert_eq!(digest_of(&admin(trio.server(2)), &digest).await, Some(digest));
    trio.stop().await;
}
