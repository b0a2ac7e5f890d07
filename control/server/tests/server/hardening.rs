//! Tests hardening and witnesses with several control nodes.

use crate::rig::{CONFIG_MAPS, admin, anywhere, until, with_certificate};
use crate::trio::{PATIENCE, Trio, acknowledged, answered, config, join, roles, start_patiently};
use dhow_server::{Config, Join, Server};
use serde_json::json;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_witness_needs_a_token_to_rejoin_and_is_no_administrator_of_a_hardened_cluster() {
    let dirs: Vec<_> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
    let first = Server::start(config(dirs[0].path(), "m1", anywhere())).await.unwrap();
    let second = join(&first, dirs[1].path(), "m2", false).await.unwrap();
    let witness = join(&first, dirs[2].path(), "m3", true).await.unwrap();
    let (old_admin, dir) = (witness.admin_identity().clone(), dirs[2].path().to_owned());
    let as_follower = Config { hardened: true, ..config(dirs[1].path(), "m2", second.local_addr()) };
    let as_witness = Config { witness: true, ..config(&dir, "m3", witness.local_addr()) };
    let mut trio = Trio { servers: vec![Some(first), Some(second), Some(witness)], dirs };
    trio.until(0, "all vote", |list| roles(list).iter().filter(|role| *role != "learner").count() == 3).await;

    // One member's flag counts for all.
    trio.servers[1].take().unwrap().stop().await;
    trio.servers[1] = Some(start_patiently(as_follower).await.unwrap());
    let client = admin(trio.server(0));
    until(&client, "/api/v1/namespaces/default", |one| one["metadata"]["labels"]["dhow.dev/isolation"] == "strict")
        .await;
    assert!(with_certificate(trio.server(0), old_admin).get(CONFIG_MAPS).await.unwrap_err().is(401));

    trio.servers[2].take().unwrap().stop().await;
    let witness = start_patiently(as_witness).await.unwrap();
    let deleted = async {
        while dir.join("pki/admin.key").exists() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(PATIENCE, deleted).await.expect("the witness deletes its revoked key");
    witness.stop().await;

    acknowledged(trio.server(0), "without-the-witness").await;
    std::fs::remove_dir_all(dir.join("store")).unwrap();
    let no_token = Some(Join { server: trio.server(0).url(), token: String::new() });
    let rejoin = Config { join: no_token, witness: true, ..config(&dir, "m3", anywhere()) };
    let refused = Server::start(rejoin).await.err().unwrap().to_string();
    assert!(refused.contains("a witness cannot rejoin with its own certificate"), "{refused}");
    trio.servers[2] = Some(join(trio.server(0), &dir, "m3", true).await.unwrap());
    acknowledged(trio.server(0), "replaced").await;
    let its_kubeconfig = with_certificate(trio.server(0), trio.server(2).admin_identity().clone());
    assert!(its_kubeconfig.get(CONFIG_MAPS).await.unwrap_err().is(403));

    let csr = dhow_pki::csr_for(&dhow_pki::new_key().unwrap(), "m4").unwrap();
    let released = json!({"name": "m4", "address": trio.server(2).local_addr(), "csr": csr,
        "serviceCidr": "10.43.0.0/16", "clusterCidr": "10.64.0.0/10", "version": env!("CARGO_PKG_VERSION")});
    let refused =
        answered("a join", async || client.create("/dhow/v1/members/join", &released).await).await.unwrap_err();
    assert!(refused.to_string().contains("cannot enforce"), "{refused}");
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outer_services_stay_without_the_flag_until_an_empty_list_clears_them() {
    let dir = tempfile::tempdir().unwrap();
    let listed = "db.shop.svc.cluster.local";
    for (flag, expected) in [(Some("db.shop"), listed), (None, listed), (Some(""), "")] {
        let outer_services = flag.map(|list| list.parse().unwrap());
        let server = start_patiently(Config { outer_services, ..config(dir.path(), "m1", anywhere()) }).await.unwrap();
        until(&admin(&server), "/api/v1/namespaces/kube-system", |namespace| {
            namespace["metadata"]["annotations"]["dhow.dev/outer-services"] == expected
        })
        .await;
        server.stop().await;
    }
}
