//! Builds Dhow, starts a cluster, deploys `samples/hello-http` and prints its response.

use crate::cargo;
use crate::cluster::Cluster;
use anyhow::{Context as _, bail};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// The NodePort of `samples/hello-http/hello-http.yaml`.
const SAMPLE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 30080);

/// How long the sample may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the demonstration; with `once` the cluster ends after the answer, else at Ctrl-C.
pub fn run(once: bool, say: impl Fn(&str)) -> anyhow::Result<String> {
    say("building dhow without optimization (the first build takes several minutes)");
    let dhow = cargo::build("demo")?;
    let data = cargo::target_dir()?.join("demo-cluster");
    let mut cluster = Cluster::start(&dhow, &data, &["--bind", "127.0.0.1:0"], &say)?;
    cluster.client(&["push", "samples/hello-http/hello-http.wasm", "hello-http:1.0"])?;
    cluster.client(&["apply", "-f", "samples/hello-http/hello-http.yaml"])?;
    cluster.client(&["rollout", "status", "deployment/hello-http"])?;
    cluster.client(&["get", "pods"])?;
    say(&format!("GET http://{SAMPLE}/demo"));
    say(answer(SAMPLE)?.trim_end());
    if !once {
        let kubeconfig = cluster.kubeconfig().display();
        say(&format!("the cluster is still running; in another shell:\n  export KUBECONFIG={kubeconfig}"));
        say(&format!("  kubectl get pods        # or: {} get pods\npress Ctrl-C to stop it", dhow.display()));
        cluster.wait()?;
    }
    Ok("done".to_owned())
}

/// Requests a page from the sample at this address.
pub(crate) fn answer(address: SocketAddr) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, ANSWER_TIMEOUT).context("connecting to the sample")?;
    stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    // HTTP/1.0: its answers are not cut into chunks, whose lengths would stand between the lines.
    write!(stream, "GET /demo HTTP/1.0\r\nhost: {address}\r\n\r\n")?;
    let mut text = String::new();
    stream.read_to_string(&mut text).context("reading the sample's response")?;
    if text.split(' ').nth(1) == Some("200") { Ok(text) } else { bail!("unexpected response from the sample: {text}") }
}
