//! Tests buckets on a real Redis server, which `redis-cli` inspects.

use std::process::Command;
use std::sync::Arc;

use dhow_runtime_contract::{ContainerSpec, SpinComponent};
use dhow_testing::{CommandExt, Server, ServerKind, ServerOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::{lines, with};
use crate::brokers::trusting;
use crate::rig::{Net, load, run, spec};

const ALL: (&str, &str) = ("DHOW_KEYVALUE_URL", "redis://cache");

/// Runs a guest on a network of its own, where `cache` is the server.
async fn on(server: &Server, guest: &str, spec: ContainerSpec, variables: &[(&str, &str)]) -> Vec<String> {
    let net = Net::new();
    let _cache = net.forward("cache", 6379, server.port());
    in_net(&net, 2, guest, spec, variables).await
}

async fn in_net(net: &Net, pod: u8, guest: &str, spec: ContainerSpec, variables: &[(&str, &str)]) -> Vec<String> {
    let added = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let env = spec.env.iter().cloned().chain(added).collect();
    let (_, output) = run(&load(guest).await, ContainerSpec { env, ..spec }, net.pod(pod)).await;
    output.lines().map(str::to_owned).collect()
}

fn cli(server: &Server, command: &str) -> String {
    let mut cli = Command::new("redis-cli");
    let output = cli.args(["-h", "127.0.0.1", "-p", &server.port().to_string()]).args(command.split(' '));
    String::from_utf8(output.output_in_time().unwrap().stdout).unwrap().trim().to_owned()
}

#[tokio::test]
async fn every_interface_gives_the_same_results_as_on_a_volume() {
    let Some(server) = Server::start(ServerKind::Redis) else { return };
    let root = tempfile::tempdir().unwrap();
    for (guest, command, bucket) in [
        ("stores", "store", "a"),
        ("stores", "store-draft", "a:*"),
        ("stores", "key-names", &"键*".repeat(256)),
        ("spin_stores", "kv", ""),
        ("spin_stores", "kv-unversioned", ""),
        ("async_stores", "spin-kv", ""),
    ] {
        let args = ["x", command, bucket];
        let expected = lines(guest, with(root.path(), "data", false, &args)).await;
        assert_eq!(on(&server, guest, spec(&args), &[ALL]).await, expected, "{command}");
    }
    assert_eq!(cli(&server, "MGET a:n a%3a%2a:a"), "30\n42");
}

#[tokio::test]
async fn wasmclouds_options_make_a_key_new_or_expiring() {
    let options = ServerOptions { config: "slowlog-log-slower-than 0", ..Default::default() };
    let Some(server) = Server::start_with(ServerKind::Redis, options) else { return };
    // The rest of the guest's output depends on when its key expires.
    let output = on(&server, "async_stores", spec(&["x", "kv", "b"]), &[ALL]).await;
    assert_eq!(output[..2], ["Ok(()) Err(Error::PreconditionFailed)", "Ok(())"]);
    assert!(cli(&server, "SLOWLOG GET 100").contains("SET\nb:k\n\u{3}\nPX\n1\n"));
}

#[tokio::test]
async fn a_swap_fails_if_another_client_writes_after_the_comparison() {
    let Some(server) = Server::start(ServerKind::Redis) else { return };
    let (listener, net) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Net::new());
    let _cache = net.forward("cache", 6379, listener.local_addr().unwrap().port());
    // Passes the guest's one connection on, and writes just before its first transaction.
    let proxy = async {
        let (mut from_guest, mut to_guest) = listener.accept().await.unwrap().0.into_split();
        let redis = TcpStream::connect(("127.0.0.1", server.port())).await.unwrap();
        let (mut from_redis, mut to_redis) = redis.into_split();
        let requests = async {
            let (mut buffer, mut has_written) = (vec![0; 1 << 16], false);
            while let Ok(length @ 1..) = from_guest.read(&mut buffer).await {
                if buffer[..length].ends_with(b"MULTI\r\n") && !std::mem::replace(&mut has_written, true) {
                    cli(&server, "SET a:n 99");
                }
                to_redis.write_all(&buffer[..length]).await.unwrap();
            }
        };
        let _ended = tokio::join!(requests, tokio::io::copy(&mut from_redis, &mut to_guest));
        std::future::pending().await
    };
    let guest = in_net(&net, 2, "stores", spec(&["x", "store", "a"]), &[ALL]);
    let output = tokio::select! { output = guest => output, never = proxy => never };
    assert_eq!(output[3..5], ["false", "lost to Ok(Some(Ok(\"99\")))"]);
}

#[tokio::test]
async fn a_bucket_with_its_own_url_has_the_keys_of_its_database() {
    let Some(server) = Server::start(ServerKind::Redis) else { return };
    let root = tempfile::tempdir().unwrap();
    let variables = [ALL, ("DHOW_KEYVALUE_URL_MY_DATA", "redis://cache/2")];
    cli(&server, "-n 2 SADD not-a-string x");
    let output =
        on(&server, "stores", with(root.path(), "my-data", false, &["x", "store-draft", "my-data"]), &variables);
    assert_eq!(output.await[2], "[\"a\"] None");
    assert_eq!(cli(&server, "-n 2 GET a"), "42");

    on(&server, "stores", with(root.path(), "data", false, &["x", "set", "data", "k", "v"]), &variables).await;
    assert!(
        root.path().join("data/.dhow/keyvalue/k").exists() && cli(&server, "DBSIZE") == "0",
        "a volume comes first"
    );
}

#[tokio::test]
async fn failures_reach_the_program_and_nothing_is_stored_elsewhere() {
    let options = ServerOptions { tls_name: Some("cache"), config: "requirepass s3cret" };
    let Some(server) = Server::start_with(ServerKind::Redis, options) else { return };
    let (net, own) = (Net::new(), tempfile::tempdir().unwrap());
    let _cache = net.forward("cache", 6379, server.port());
    let set = async |pod, url, granted: &str| {
        let spin = Some(Arc::new(SpinComponent { key_value_stores: vec![granted.to_owned()], ..Default::default() }));
        let args = ["x", "set", "a", "k", "v"].map(str::to_owned).into();
        let spec = ContainerSpec { args, spin, stores: Some(own.path().to_owned()), ..trusting(&server) };
        in_net(&net, pod, "stores", spec, &[("DHOW_KEYVALUE_URL", url)]).await.concat()
    };
    let url = "rediss://:s3cret@cache";
    for (pod, url, granted, want) in [
        (2, url, "a", "Ok(())"),
        (3, url, "b", "AccessDenied"),
        (4, "rediss://:wrong@cache", "a", "WRONGPASS"),
        (5, "http://:s3cret@cache", "a", "`DHOW_KEYVALUE_URL` is invalid"),
        (6, "", "a", "`DHOW_KEYVALUE_URL` is invalid"),
    ] {
        let output = set(pod, url, granted).await;
        assert!(output.contains(want) && !output.contains("s3cret"), "{url}: {output}");
    }
    net.deny_ingress("cache");
    let output = set(7, url, "a").await;
    assert!(output.contains("connecting to `cache:6379`"), "{output}");
    assert_eq!(std::fs::read_dir(own.path()).unwrap().count(), 0);
}
