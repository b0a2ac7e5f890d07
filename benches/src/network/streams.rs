//! Measures the throughput of one TCP stream between Pods, on one node and across nodes, against tokio with rustls over
//! loopback. Both read and write 64 KiB chunks.

use super::load::{ClientPod, Load};
use super::{LOAD, NODES, Nodes, Options, median};
use crate::figure;
use crate::usage::until_compiled;
use dhow_pki::{Ca, San, Subject, Usage, client_config, server_config};
use dhow_types::Time;
use serde_json::json;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector};

const PORT: &str = "5001";
/// As the program in the containers has it.
const CHUNK_BYTES: usize = 64 * 1024;
const DAY_MS: u64 = 24 * 3600 * 1000;

pub(crate) async fn measure(Options { seconds, rounds, .. }: Options<'_>) -> anyhow::Result<()> {
    let nodes = Nodes::pair(&[])?;
    let client = ClientPod::start(&nodes).await?;
    let mut ways = Vec::new();
    for node in NODES {
        let container = json!({"name": "take", "image": LOAD.1, "args": ["take", PORT]});
        ways.push(format!("{}:{PORT}", nodes.serve(node, node, json!({}), container).await?));
    }
    let peer = Peer::start().await?;
    until_compiled(&nodes.pids()).await;
    let (mut rates, length) = ([const { Vec::new() }; 3], Duration::from_secs(seconds.into()));
    for _ in 0..rounds {
        for (to, rates) in ways.iter().zip(&mut rates) {
            rates.push(client.run("send", Load { to, connections: 1, length, pids: &[] }).await?.rate);
        }
        rates[2].push(peer.rate(length).await?);
    }
    let [same, other, peer] = rates.map(|mut rates| median(&mut rates) / 1e6);
    let ratio = other / peer;
    figure("a stream between pods of two nodes", format!("{other:.0} MB/s, {ratio:.2} times tokio with rustls"));
    figure("a stream between pods of one node", format!("{same:.0} MB/s"));
    figure("tokio with rustls over loopback", format!("{peer:.0} MB/s"));
    Ok(())
}

/// A server on the loopback that takes streams by TLS.
struct Peer {
    addr: SocketAddr,
    connector: TlsConnector,
}

impl Peer {
    async fn start() -> anyhow::Result<Self> {
        let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
        let now = Time::from_secs(i64::try_from(since_epoch.as_secs())?);
        let ca = Ca::create("benchmark", now)?;
        let subject = Subject { common_name: "peer".to_owned(), organizations: Vec::new() };
        let identity = ca.issue(&subject, &[San::Ip(Ipv4Addr::LOCALHOST.into())], Usage::Server, now, DAY_MS)?;
        let acceptor = TlsAcceptor::from(Arc::new(server_config(&identity, None, &[])?));
        let connector = TlsConnector::from(Arc::new(client_config(ca.cert_pem(), None, &[])?));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let addr = listener.local_addr()?;
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                if let Err(error) = take(&acceptor, socket).await {
                    println!("the baseline stream failed: {error}");
                }
            }
        });
        Ok(Self { addr, connector })
    }

    async fn rate(&self, length: Duration) -> anyhow::Result<f64> {
        let name = IpAddr::from(Ipv4Addr::LOCALHOST).into();
        let connector = self.connector.clone();
        let socket = TcpStream::connect(self.addr).await?;
        // In a task, for the main one is not on a worker thread.
        let sent = tokio::spawn(async move {
            let mut stream = connector.connect(name, socket).await?;
            let (chunk, begun) = (vec![7; CHUNK_BYTES], Instant::now());
            while begun.elapsed() < length {
                stream.write_all(&chunk).await?;
            }
            stream.shutdown().await?;
            let arrived = stream.read_u64().await?;
            anyhow::Ok(arrived as f64 / begun.elapsed().as_secs_f64())
        });
        sent.await?
    }
}

/// Reads a connection to its end, and answers how much that was.
async fn take(acceptor: &TlsAcceptor, socket: TcpStream) -> std::io::Result<()> {
    let mut stream = acceptor.accept(socket).await?;
    let (mut buffer, mut taken) = (vec![0; CHUNK_BYTES], 0);
    loop {
        match stream.read(&mut buffer).await? {
            0 => break,
            count => taken += count as u64,
        }
    }
    stream.write_u64(taken).await?;
    stream.shutdown().await
}
