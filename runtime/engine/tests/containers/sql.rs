//! Tests the PostgreSQL and MySQL interfaces against real servers. `tests/guests/sql5/src/script.rs` describes the
//! scripts that the guests run.

mod mysql;
mod postgres;

use std::sync::Arc;

use dhow_engine::Container;
use dhow_runtime_contract::{ContainerSpec, SpinComponent};
use dhow_testing::{Deadline, Server};
use http_body_util::BodyExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::forward::Forwarder;
use crate::rig::{Net, load, request, routes, spec, start, with_data};

/// The interfaces of the guest `sql7`. The others are in `sql5`.
const ASYNC_INTERFACES: [&str; 3] = ["pg42", "mysql3", "wasmcloud2"];

/// Keeps the number of connections independent of the machine's speed.
const LONG_AGE: (&str, &str) = ("DHOW_POOL_MAX_AGE", "1h");

/// A container that runs scripts through one interface.
struct Client<'a> {
    net: &'a Net,
    interface: &'static str,
    endpoint: String,
    container: Container,
}

impl<'a> Client<'a> {
    /// Starts it in the Pod with the number `pod`.
    async fn start(net: &'a Net, pod: u8, interface: &'static str, spec: ContainerSpec) -> Self {
        let program = load(if ASYNC_INTERFACES.contains(&interface) { "sql7" } else { "sql5" }).await;
        let container = start(&program, spec, net.pod(pod));
        container.running().await.unwrap();
        Self { net, interface, endpoint: format!("10.64.0.{pod}:8080"), container }
    }

    async fn run(&self, script: &str) -> String {
        self.run_with(&[], script).await
    }

    /// Returns the output without the names of the enums.
    async fn run_with(&self, headers: &[(&'static str, &str)], script: &str) -> String {
        let (mut sender, driver) = self.net.connect(&self.endpoint).await;
        let mut request = request(&format!("/{}", self.interface), script);
        for (name, value) in headers {
            request.headers_mut().insert(*name, value.parse().unwrap());
        }
        let Ok(response) = sender.send_request(request).await else { return "no response".to_owned() };
        let body = response.into_body().collect().await.unwrap().to_bytes();
        driver.abort();
        let body = String::from_utf8_lossy(&body);
        let mut parts: Vec<&str> = body.split("::").collect();
        let last = parts.pop().unwrap();
        parts.iter().map(|part| part.trim_end_matches(char::is_alphanumeric)).chain([last]).collect()
    }

    /// Runs the steps in one request. The output of each must contain the expected text.
    async fn check(&self, steps: &[(&str, &str)]) {
        let output = self.run(&steps.iter().map(|(step, _)| *step).collect::<Vec<_>>().join("\n")).await;
        assert_eq!(output.lines().count(), steps.len(), "{}: {steps:?}: {output}", self.interface);
        let is_wrong = |((_, expected), line): &(&(&str, &str), &str)| !line.contains(expected);
        let wrong: Vec<_> = steps.iter().zip(output.lines()).filter(is_wrong).collect();
        assert!(wrong.is_empty(), "{}: {wrong:#?}", self.interface);
    }

    /// Opens each address. The output of `SELECT 'ok'` must contain the expected text.
    async fn check_addresses(&self, cases: &[(&str, &str)]) {
        for (address, expected) in cases {
            let output = self.run_with(&[("address", address)], "query SELECT 'ok'").await;
            assert!(output.contains(expected), "{address}: {output}");
        }
    }

    /// Checks that a query gives the same result on a new connection and in later requests.
    async fn check_repeatedly(&self, address: &str, query: &str, expected: &str) {
        for request in 0..3 {
            let output = self.run_with(&[("address", address)], query).await;
            assert!(output.contains(expected), "request {request} to {address}: {output}");
        }
    }

    async fn wait_for(&self, script: &str, expected: &str) {
        let deadline = Deadline::new(format!("`{script}` to print `{expected}`"));
        while self.run(script).await != expected {
            deadline.check();
        }
    }

    /// Checks that the pooled connection to `db` is replaced when the Service changes, and after a read-only error.
    async fn check_switchover(&self, standby: &Forwarder) {
        let write = "execute DELETE FROM t";
        let read_only = match self.interface.starts_with("mysql") {
            true => "execute SET SESSION TRANSACTION READ ONLY",
            false => "execute SET default_transaction_read_only = on",
        };
        self.net.point("db", standby);
        for connections in [1, 2] {
            self.check(&[("query SELECT nothing", "nothing")]).await;
            self.check(&[(read_only, ""), (write, "25006")]).await;
            assert_eq!(standby.connections(), connections);
        }
    }

    /// Checks that the statement `sleep` stops on the server when its container is killed. `count` finds it there.
    async fn check_canceled_by_kill(&self, observer: &Client<'_>, sleep: &str, count: &str) {
        let kill = async {
            observer.wait_for(count, "1").await;
            self.container.kill();
            observer.wait_for(count, "0").await;
        };
        tokio::join!(self.run(sleep), kill);
    }
}

impl Drop for Client<'_> {
    fn drop(&mut self) {
        self.container.kill();
    }
}

fn with_env(variables: &[(&str, &str)]) -> ContainerSpec {
    let env = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    ContainerSpec { env, ..spec(&[]) }
}

/// A container that has the server's CA as `/data/ca.crt`.
fn with_ca(server: &Server, variables: &[(&str, &str)]) -> ContainerSpec {
    ContainerSpec { env: with_env(variables).env, ..with_data(server.ca_file().parent().unwrap(), true, &[]) }
}

/// A Spin component with one entry in `allowed_outbound_hosts`.
fn allowing(host: &str) -> ContainerSpec {
    let component = SpinComponent::clone(&routes(&["/..."]).unwrap());
    let component = SpinComponent { allowed_outbound_hosts: vec![host.to_owned()], ..component };
    ContainerSpec { spin: Some(Arc::new(component)), ..spec(&[]) }
}

/// A server that greets each client, answers its first messages with `replies`, and then hangs.
async fn scripted_server(greeting: Vec<u8>, replies: Vec<Vec<u8>>) -> (u16, JoinSet<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (port, mut task) = (listener.local_addr().unwrap().port(), JoinSet::new());
    task.spawn(async move {
        let mut clients = Vec::new();
        while let Ok((mut client, _)) = listener.accept().await {
            client.write_all(&greeting).await.ok();
            for reply in &replies {
                if client.read(&mut [0; 4096]).await.unwrap_or(0) == 0 {
                    break;
                }
                client.write_all(reply).await.ok();
            }
            clients.push(client);
        }
    });
    (port, task)
}
