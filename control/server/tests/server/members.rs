//! Membership: joining, leaving, and rejoining after data loss.

use crate::rig::{CONFIG_MAPS, admin, anywhere, config_map, with_certificate, with_token};
use crate::trio::{PATIENCE, Trio, acknowledged, config, join, roles, shows, start_patiently};
use dhow_client::{Client, Config as ClientConfig};
use dhow_server::{Config, Join, Server, ServerError};
use http::Method;
use serde_json::{Value, json};
use std::path::Path;
use tempfile::TempDir;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_are_listed_promoted_and_removed() {
    let mut trio = Trio::start().await;
    for at in 0..3 {
        let list = trio
            .until(at, "all are listed, one as the leader", |list| {
                roles(list).len() == 3 && roles(list).iter().filter(|role| *role == "leader").count() == 1
            })
            .await;
        assert_eq!(list["members"][1]["address"], trio.server(1).url());
    }
    let led = |status: &Value| status["leader"]["address"].is_string();
    let status = trio.until_at(2, "/dhow/v1/status", "there is a leader", led).await;
    assert!(status["members"][2]["databaseBytes"].is_u64(), "{status}");
    assert!(status["term"].as_u64().unwrap() > 0, "{status}");
    let leader = trio.leader(0).await;
    let (client, victim) = (admin(trio.server(leader)), (leader + 1) % 3);
    let refused = client.json(Method::POST, "/dhow/v1/members/m1/promote", None).await.unwrap_err();
    assert!(refused.is(409) && refused.to_string().contains("is already a voter"), "{refused}");
    let refused = client.json(Method::DELETE, "/dhow/v1/members/m7", None).await.unwrap_err();
    assert!(refused.is(404) && refused.to_string().contains("the members are m1, m2, m3"), "{refused}");
    // Asked of the one that goes: the leader does it.
    let path = format!("/dhow/v1/members/m{}", victim + 1);
    admin(trio.server((leader + 2) % 3)).json(Method::DELETE, &path, None).await.unwrap();
    trio.until(leader, "two are left", |list| list["members"].as_array().unwrap().len() == 2).await;
    acknowledged(trio.server(leader), "two-are-enough").await;
    // It learns of it, now and at every later start.
    let why = tokio::time::timeout(PATIENCE, trio.server(victim).removed()).await.unwrap().to_string();
    assert!(why.contains("which was removed from its cluster: remove or move its data directory"), "{why}");
    trio.servers[victim].take().unwrap().stop().await;
    let again = config(trio.dirs[victim].path(), &format!("m{}", victim + 1), anywhere());
    assert_eq!(Server::start(again).await.err().unwrap().to_string(), why);
    // The leader goes as well as any other.
    let next = (leader + 2) % 3;
    let path = format!("/dhow/v1/members/m{}", leader + 1);
    client.json(Method::DELETE, &path, None).await.unwrap();
    trio.until(next, "one is left and leads", |list| roles(list) == ["leader"]).await;
    let (client, leader) = (admin(trio.server(next)), next);
    acknowledged(trio.server(next), "one-is-enough").await;
    let path = format!("/dhow/v1/members/m{}", leader + 1);
    let refused = client.json(Method::DELETE, &path, None).await.unwrap_err();
    assert!(refused.is(409) && refused.to_string().contains("is the only voting control node"), "{refused}");
    let listed = client.get("/dhow/v1/certificates").await.unwrap();
    let admins: Vec<&Value> = listed["certificates"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|one| one["name"] == "kubernetes-admin")
        .map(|one| &one["holder"])
        .collect();
    assert_eq!(admins, [&json!(format!("m{}", leader + 1))], "those of members that went are not listed");
    // Its name is free again.
    let dir = tempfile::tempdir().unwrap();
    let name = format!("m{}", victim + 1);
    let again = join(trio.server(leader), dir.path(), &name, false).await.unwrap();
    admin(&again).get(&format!("{CONFIG_MAPS}/two-are-enough")).await.unwrap();
    again.stop().await;
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_may_not_join_is_told_why_and_changes_nothing() {
    let (dir, other_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let server = Server::start(config(dir.path(), "m1", anywhere())).await.unwrap();
    let other = Server::start(config(other_dir.path(), "o1", anywhere())).await.unwrap();
    let member_token = server.create_member_token(None).await.unwrap();
    let bound = server.create_member_token(Some("m5")).await.unwrap();
    let for_agents = server.create_join_token().await.unwrap();
    let unknown = format!("{}.aaaaaa.0123456789abcdef", member_token.rsplitn(3, '.').last().unwrap());
    let used = other.local_addr();
    for (name, server_url, token, bind, want) in [
        ("m1", server.url(), &member_token, anywhere(), "a control node `m1` exists"),
        ("m2", server.url(), &for_agents, anywhere(), "the token is for agents"),
        ("m2", server.url(), &unknown, anywhere(), "the token is unknown or has expired"),
        ("m2", server.url(), &bound, anywhere(), "the token was created for the control node `m5`, not for `m2`"),
        ("m2", other.url(), &member_token, anywhere(), "its CA does not match the token"),
        ("7", server.url(), &member_token, anywhere(), "it could be mistaken for a member ID"),
        ("m2", server.url(), &"nonsense".to_owned(), anywhere(), "not a join token"),
        ("m2", server.url(), &String::new(), anywhere(), "`dhow member add m2` on that server to create one"),
        ("m2", "https://127.0.0.1:9".to_owned(), &member_token, anywhere(), "connecting to"),
        ("m2", server.url(), &member_token, used, "listening on"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let join = Some(Join { server: server_url, token: token.clone() });
        let refused = Server::start(Config { join, ..config(dir.path(), name, bind) }).await.err().unwrap();
        assert!(refused.to_string().contains(want), "{name}: {refused}");
        assert!(!dir.path().join("member.json").exists() && !dir.path().join("store").exists(), "{name}: {want}");
    }
    let elsewhere = tempfile::tempdir().unwrap();
    let join_by_token = Some(Join { server: server.url(), token: member_token.clone() });
    let base = || Config { join: join_by_token.clone(), ..config(elsewhere.path(), "m2", anywhere()) };
    for (differs, want) in [
        (Config { service_cidr: Some("10.44.0.0/16".to_owned()), ..base() }, "service CIDR is `10.43.0.0/16`"),
        (Config { cluster_cidr: Some("10.128.0.0/10".to_owned()), ..base() }, "pod CIDR is `10.64.0.0/10`"),
    ] {
        let refused = Server::start(differs).await.err().unwrap();
        assert!(refused.to_string().contains(want), "{refused}");
    }
    let list = admin(&server).get("/dhow/v1/members").await.unwrap();
    assert_eq!(list["members"].as_array().unwrap().len(), 1, "{list}");
    server.stop().await;
    // A data directory stays what it is.
    let token = other.create_member_token(None).await.unwrap();
    let join = Some(Join { server: other.url(), token });
    for (config, want) in [
        (config(dir.path(), "m2", anywhere()), "belongs to the control node `m1`, not to `m2`"),
        (
            Config { join: join.clone(), ..config(dir.path(), "m1", anywhere()) },
            "belongs to a different cluster than the token",
        ),
        (
            Config { witness: true, ..config(dir.path(), "m1", anywhere()) },
            "belongs to a control node that stores objects",
        ),
    ] {
        let refused = Server::start(config).await.err().unwrap();
        assert!(refused.to_string().contains(want), "{refused}");
    }
    dhow_files::mirrored::remove(&dir.path().join("member.json")).unwrap();
    let refused = Server::start(Config { join, ..config(dir.path(), "m1", anywhere()) }).await.err().unwrap();
    assert!(refused.to_string().contains("holds a cluster of its own"), "{refused}");
    let server = Server::start(config(dir.path(), "m1", anywhere())).await.unwrap();
    server.stop().await;
    std::fs::rename(dir.path().join("store"), dir.path().join("elsewhere")).unwrap();
    let refused = Server::start(config(dir.path(), "m1", anywhere())).await.err().unwrap();
    assert!(refused.to_string().contains("is lost: its `store` is missing"), "{refused}");
    other.stop().await;
}

/// Changes a byte of the last record in the log of a member that is stopped.
fn flip_a_byte(dir: &Path) {
    let mut segments: Vec<_> =
        std::fs::read_dir(dir.join("store/wal")).unwrap().map(|one| one.unwrap().path()).collect();
    segments.sort();
    let last = segments.last().unwrap();
    let mut bytes = std::fs::read(last).unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    bytes[end - 1] ^= 0x10;
    std::fs::write(last, bytes).unwrap();
}

fn ids(list: &Value) -> Vec<u64> {
    list["members"].as_array().unwrap().iter().map(|member| member["id"].as_u64().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_member_joins_anew_in_its_own_place() {
    let mut trio = Trio::start().await;
    let damaged = (trio.leader(0).await + 1) % 3;
    let (one, two) = ((damaged + 1) % 3, (damaged + 2) % 3);
    acknowledged(trio.server(one), "before").await;
    let (name, dir) = (format!("m{}", damaged + 1), trio.dirs[damaged].path().to_owned());
    let bind = trio.server(damaged).local_addr();
    trio.servers[damaged].take().unwrap().stop().await;
    flip_a_byte(&dir);
    let start = || start_patiently(config(&dir, &name, bind));
    let lost = start().await.err().unwrap();
    let ServerError::Lost { rebuild, .. } = &lost else { panic!("{lost}") };
    assert!(lost.to_string().contains("this member's data cannot be trusted"), "{lost}");
    let hint = rebuild.hint(&dir, bind);
    let command =
        format!("`dhow server --data-dir {} --bind {bind} --join {}`", dir.display(), rebuild.other.as_ref().unwrap());
    assert!(hint.contains(&command), "{hint}");
    // The others have no token to give, and need none: it still has its certificate.
    let join = Some(Join { server: trio.server(two).url(), token: String::new() });
    let again = start_patiently(Config { join, ..config(&dir, &name, bind) }).await.unwrap();
    assert_eq!(again.set_aside(), Some(&*dir.join("damaged-1")));
    assert!(dir.join("damaged-1/store/wal").exists() && dir.join("damaged-1/member.json").exists());
    shows(&again, "before").await;
    trio.servers[damaged] = Some(again);
    let list = trio
        .until(one, "all three vote", |list| roles(list).iter().filter(|role| *role != "learner").count() == 3)
        .await;
    assert!(!ids(&list).contains(&(damaged as u64 + 1)) && ids(&list).contains(&4), "{list}");
    // All that was there votes and holds what there is: one of the others may go.
    trio.servers[one].take().unwrap().stop().await;
    acknowledged(trio.server(two), "after").await;
    shows(trio.server(damaged), "after").await;
    // Without a majority nobody is kept waiting for ever.
    trio.servers[damaged].take().unwrap().stop().await;
    let client = admin(trio.server(two));
    let refused = tokio::time::timeout(PATIENCE, client.get(CONFIG_MAPS)).await.unwrap().unwrap_err();
    assert!(refused.is(503), "{refused}");
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_members_place_is_for_a_token_of_its_name() {
    let mut trio = Trio::start().await;
    let leader = trio.leader(0).await;
    let lost = (leader + 1) % 3;
    let name = format!("m{}", lost + 1);
    let client = admin(trio.server(leader));
    let wanted = json!({"name": name});
    let refused = client.create("/dhow/v1/members", &wanted).await.unwrap_err();
    assert!(refused.is(409) && refused.to_string().contains(&format!("`{name}` is running at")), "{refused}");
    trio.servers[lost].take().unwrap().stop().await;
    let dir = tempfile::tempdir().unwrap();
    let through = trio.server((leader + 2) % 3).url();
    let with = |token: &str| {
        let join = Some(Join { server: through.clone(), token: token.to_owned() });
        Config { join, ..config(dir.path(), &name, anywhere()) }
    };
    // A token that many may have gives nobody's place away.
    let general = trio.server(leader).create_member_token(None).await.unwrap();
    let refused = Server::start(with(&general)).await.err().unwrap();
    assert!(refused.to_string().contains(&format!("a token from `dhow member add {name}`")), "{refused}");
    let added = client.create("/dhow/v1/members", &wanted).await.unwrap();
    assert_eq!(added["replaces"], lost as u64 + 1);
    let token = added["token"].as_str().unwrap();
    // Its first attempt ends between the cluster's yes and its own disk; the second is as good.
    let bearer = token.parse::<dhow_pki::token::JoinToken>().unwrap().bearer();
    let (csr, _key) = dhow_pki::new_csr("x").unwrap();
    let request = json!({
        "name": name, "address": "127.0.0.1:9", "csr": csr, "version": env!("CARGO_PKG_VERSION"),
        "serviceCidr": "10.43.0.0/16", "clusterCidr": "10.64.0.0/10",
    });
    let joiner = with_token(trio.server(leader), &bearer);
    let answer = joiner.create("/dhow/v1/members/join", &request).await.unwrap();
    assert_eq!(answer["id"], 4);
    let again = Server::start(with(token)).await.unwrap();
    assert_eq!(again.set_aside(), None);
    trio.servers[lost] = Some(again);
    let voting = |list: &Value| roles(list).iter().filter(|role| *role != "learner").count() == 3;
    let list = trio.until(leader, "all three vote", voting).await;
    assert!(ids(&list).contains(&5) && list["members"].as_array().unwrap().len() == 3, "{list}");
    // Once it votes, nobody else gets in by it.
    let other = tempfile::tempdir().unwrap();
    let refused = Server::start(Config { data_dir: other.path().to_owned(), ..with(token) }).await.err().unwrap();
    assert!(refused.to_string().contains("create another"), "{refused}");
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_witness_keeps_two_going_and_shows_no_objects() {
    dhow_metrics::process::set_commit("1a2b");
    let dirs: Vec<TempDir> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
    let first = Server::start(config(dirs[0].path(), "m1", anywhere())).await.unwrap();
    let second = join(&first, dirs[1].path(), "m2", false).await.unwrap();
    let witness = join(&first, dirs[2].path(), "m3", true).await.unwrap();
    let mut trio = Trio { servers: vec![Some(first), Some(second), Some(witness)], dirs };
    let both_vote = |list: &Value| roles(list).iter().filter(|role| *role != "learner").count() == 3;
    trio.until(0, "all vote", both_vote).await;
    let list = trio.until(2, "the witness tells of all", both_vote).await;
    assert_eq!(list["members"][2]["role"], "witness", "{list}");
    trio.until(0, "all report their commit", |list| (0..3).all(|at| list["members"][at]["commit"] == "1a2b")).await;
    assert_eq!(admin(trio.server(0)).get("/version").await.unwrap()["gitCommit"], "1a2b");
    let refused = admin(trio.server(2)).get(CONFIG_MAPS).await.unwrap_err();
    assert!(
        refused.is(503) && refused.to_string().contains("is a witness and stores no objects: use https://"),
        "{refused}"
    );
    // It does not hold the CA's key, nor anything that opens a way to it.
    let pki = trio.dirs[2].path().join("pki");
    let read = |name: &str| std::fs::read_to_string(pki.join(name)).unwrap();
    assert!(!pki.join("ca.key").exists());
    let own = dhow_pki::Identity { cert_pem: read("server.crt"), key_pem: read("server.key") };
    let as_witness = |to: usize| with_certificate(trio.server(to), own.clone());
    for path in ["/dhow/v1/backup", "/api/v1/secrets"] {
        assert!(as_witness(0).get(path).await.unwrap_err().is(403), "{path}");
    }
    as_witness(0).get("/dhow/v1/members").await.unwrap();
    let csr = dhow_pki::csr_for(&own.key_pem, "x").unwrap();
    let join_as = |witness: bool| {
        let body = json!({
            "name": "m3", "address": "127.0.0.1:9", "csr": csr, "witness": witness,
            "version": env!("CARGO_PKG_VERSION"), "serviceCidr": "10.43.0.0/16", "clusterCidr": "10.64.0.0/10",
            "permit": "administrator",
        });
        Some(("application/json", body.to_string().into()))
    };
    for (witness, want) in
        [(false, "the certificate belongs to the witness `m3`"), (true, "the control node `m3` is running at")]
    {
        let refused = as_witness(1).json(Method::POST, "/dhow/v1/members/join", join_as(witness)).await.unwrap_err();
        assert!(refused.is(409) && refused.to_string().contains(want), "{refused}");
    }
    // It signs nothing, and asks others for its own.
    let renewal = Some(("application/json", json!({"csr": csr}).to_string().into()));
    let refused = as_witness(2).json(Method::POST, "/dhow/v1/renew", renewal.clone()).await.unwrap_err();
    assert!(refused.is(503) && refused.to_string().contains("use https://"), "{refused}");
    let fresh = as_witness(1).json(Method::POST, "/dhow/v1/renew", renewal).await.unwrap();
    assert!(fresh["certificate"].as_str().unwrap().starts_with("-----BEGIN"));
    // Its kubeconfig begins with a member that has objects.
    let file = trio.dirs[2].path().join("kubeconfig");
    std::fs::write(&file, trio.server(2).admin_kubeconfig()).unwrap();
    let by_kubeconfig = Client::new(ClientConfig::from_kubeconfig(&file).unwrap()).unwrap();
    by_kubeconfig.create(CONFIG_MAPS, &config_map("through-the-witness")).await.unwrap();
    let push = admin(trio.server(2)).request(Method::POST, "/v2/a/blobs/uploads/", "*/*", None).await.unwrap();
    assert_eq!(push.status, 503, "an image on a witness would be lost");
    // It hands the lead on, should it get it.
    let leads = |member: &Value, list: &Value| member["id"] == list["leader"] && member["name"] != "m3";
    let led = |list: &Value| list["members"].as_array().unwrap().iter().any(|member| leads(member, list));
    let list = trio.until(0, "one with objects leads", led).await;
    let leader = list["members"].as_array().unwrap().iter().position(|member| leads(member, &list)).unwrap();
    acknowledged(trio.server(leader), "before").await;
    trio.servers[leader].take().unwrap().stop().await;
    let rest = 1 - leader;
    acknowledged(trio.server(rest), "after").await;
    shows(trio.server(rest), "before").await;
    trio.stop().await;
}
