//! Measures how fast a Service recovers when the node of its only Pod is killed or stops responding. Runs one control
//! node and two agents on loopback.

use crate::cluster::post;
use crate::control::{Agent, Control};
use crate::figure;
use anyhow::{Context as _, bail};
use dhow_client::Client;
use serde_json::{Value as Tree, json};
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// Losses of each sort.
const ROUNDS: usize = 5;
/// How long a request waits for its answer.
const ANSWER: Duration = Duration::from_millis(100);
/// Between two requests.
const REST: Duration = Duration::from_millis(20);
/// When waiting is given up.
const TIMEOUT: Duration = Duration::from_secs(120);

const PODS: &str = "/api/v1/namespaces/default/pods";
const NODES: [(&str, IpAddr); 2] =
    [("n1", IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2))), ("n2", IpAddr::V4(Ipv4Addr::new(127, 0, 0, 3)))];

/// How a node is lost.
#[derive(Clone, Copy)]
pub(crate) enum Loss {
    /// Its agent is killed.
    Killed,
    /// Its agent is stopped, and nothing answers in its place: as if the machine was switched off.
    Silent,
}

impl Loss {
    /// Keeps a node lost while `work` runs.
    pub(crate) async fn during<T>(
        self,
        mut agent: Agent,
        (control, name): (&Control, &str),
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<(Agent, T)> {
        match self {
            Self::Killed => agent.around(control, name, work).await,
            Self::Silent => {
                agent.signal(libc::SIGSTOP)?;
                let result = work.await?;
                agent.signal(libc::SIGCONT)?;
                Ok((agent, result))
            }
        }
    }
}

pub(crate) async fn measure() -> anyhow::Result<()> {
    let dir = tempfile::tempdir().context("creating a data directory")?;
    let control = Control::start(dir.path())?;
    control.dhow(&["push", "samples/hello-http/hello-http.wasm", "hello-http:1.0"])?;
    let mut agents = Vec::new();
    for (name, ip) in NODES {
        agents.push(Agent::start_with(&control, name, dir.path(), &["--node-ip", &ip.to_string()])?);
    }
    let client = control.client()?;
    let port = serve_one(&client).await?;
    for (loss, what) in [(Loss::Killed, "killed"), (Loss::Silent, "silent")] {
        let mut times = Vec::new();
        for _ in 0..ROUNDS {
            let at = settled(&client).await?;
            let service = SocketAddr::new(NODES[1 - at].1, port);
            answered(service, "/", ANSWER).await?;
            let recovered = answered(service, "/", ANSWER);
            let (agent, took) = loss.during(agents.remove(at), (&control, NODES[at].0), recovered).await?;
            agents.insert(at, agent);
            times.push(took);
        }
        figure_of_times(&format!("recovery of a Service whose node was {what}"), times);
    }
    Ok(())
}

/// Prints the median and each time.
pub(crate) fn figure_of_times(name: &str, mut times: Vec<Duration>) {
    times.sort();
    let each: Vec<String> = times.iter().map(|took| format!("{:.2}", took.as_secs_f64())).collect();
    figure(name, format!("{} s (of {})", each[each.len() / 2], each.join(", ")));
}

/// Makes a Service with one pod, and gives its port on the nodes.
async fn serve_one(client: &Client) -> anyhow::Result<u16> {
    let labels = json!({"app": "one"});
    let template = json!({"metadata": {"labels": labels},
        "spec": {"containers": [{"name": "web", "image": "hello-http:1.0"}]}});
    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "one"},
        "spec": {"replicas": 1, "selector": {"matchLabels": labels}, "template": template}});
    post(client, "/apis/apps/v1/namespaces/default/deployments", &deployment).await?;
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "one"},
        "spec": {"type": "NodePort", "selector": labels, "ports": [{"port": 80, "targetPort": 8080}]}});
    post(client, "/api/v1/namespaces/default/services", &service).await?;
    let service = client.get("/api/v1/namespaces/default/services/one").await?;
    let port = service["spec"]["ports"][0]["nodePort"].as_u64().context("the Service has a node port")?;
    Ok(u16::try_from(port)?)
}

fn is_ready(object: &Tree) -> bool {
    let conditions = object["status"]["conditions"].as_array();
    conditions.into_iter().flatten().any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

/// Waits until both nodes are ready and one pod is left, and gives the place of its node.
async fn settled(client: &Client) -> anyhow::Result<usize> {
    let begun = Instant::now();
    loop {
        let (nodes, pods) = (client.get("/api/v1/nodes").await?, client.get(PODS).await?);
        let all = |list: &Tree| list["items"].as_array().cloned().unwrap_or_default();
        if let [pod] = &all(&pods)[..]
            && is_ready(pod)
            && all(&nodes).iter().filter(|node| is_ready(node)).count() == NODES.len()
            && let Some(at) = NODES.iter().position(|(name, _)| pod["spec"]["nodeName"] == *name)
        {
            return Ok(at);
        }
        if begun.elapsed() > TIMEOUT {
            bail!("the cluster had not recovered {TIMEOUT:?} after losing a node: {pods}");
        }
        tokio::time::sleep(REST * 10).await;
    }
}

/// Asks until there is an answer, and gives the time that it took.
pub(crate) async fn answered(service: SocketAddr, path: &str, timeout: Duration) -> anyhow::Result<Duration> {
    let begun = Instant::now();
    loop {
        if ask(service, path, timeout).await.is_ok() {
            return Ok(begun.elapsed());
        }
        if begun.elapsed() > TIMEOUT {
            bail!("no response from {service} within {TIMEOUT:?}");
        }
        tokio::time::sleep(REST).await;
    }
}

/// Returns the whole response to a request, if its status is 200.
pub(crate) async fn ask(service: SocketAddr, path: &str, timeout: Duration) -> anyhow::Result<String> {
    let request = format!("GET {path} HTTP/1.1\r\nhost: one\r\nconnection: close\r\n\r\n");
    let exchange = move || {
        let mut stream = TcpStream::connect_timeout(&service, timeout)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.write_all(request.as_bytes())?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        anyhow::ensure!(answer.starts_with("HTTP/1.1 200"), "the Service responded: {answer}");
        Ok(answer)
    };
    tokio::task::spawn_blocking(exchange).await?
}
