//! Measures a request that opens a key-value store on a claim and reads one key, in a small store and in a large one.
//!
//! Requests alternate between the stores and never overlap, so each opens its store again. Needs 400 MB of disk.

use crate::cluster::{Cluster, Sum, post, until};
use crate::figure;
use crate::runtime::median;
use crate::workloads::lost::{answered, ask};
use anyhow::Context as _;
use serde_json::json;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

const KEYS: [usize; 2] = [3, 100_000];
const NAMESPACE: &str = "/api/v1/namespaces/default";
const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) async fn measure(seconds: u32) -> anyhow::Result<()> {
    let cluster = Cluster::start()?;
    cluster.dhow(&["push", "benches/guests/lookup.wasm", "lookup:1.0"])?;
    let addresses = [deploy(&cluster, KEYS[0]).await?, deploy(&cluster, KEYS[1]).await?];
    let (began, mut times_ms) = (Instant::now(), [Vec::new(), Vec::new()]);
    while began.elapsed() < Duration::from_secs(seconds.into()) {
        for ((address, keys), times_ms) in addresses.into_iter().zip(KEYS).zip(&mut times_ms) {
            // A prime step spreads the reads over the store.
            let (path, sent) = (format!("/key-{}", times_ms.len() * 7919 % keys), Instant::now());
            ask(address, &path, TIMEOUT).await?;
            times_ms.push(sent.elapsed().as_secs_f64() * 1e3);
        }
    }
    let (count, [small, large]) = (times_ms[0].len(), times_ms.map(|mut times| median(&mut times)));
    figure(&format!("key-value read with {} keys, median of {count}", KEYS[0]), format!("{small:.2} ms"));
    figure(&format!("the same with {} keys", KEYS[1]), format!("{large:.2} ms, ratio {:.2}", large / small));
    Ok(())
}

/// Starts a handler whose store has this many keys, and returns its address.
async fn deploy(cluster: &Cluster, keys: usize) -> anyhow::Result<SocketAddr> {
    let (client, name) = (cluster.client()?, format!("keys-{keys}"));
    let metadata = json!({"name": name, "labels": {"app": name}});
    let object = |kind, spec| json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec});
    let claims = format!("{NAMESPACE}/persistentvolumeclaims");
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    post(&client, &claims, &object("PersistentVolumeClaim", claim)).await?;
    let pod = json!({
        "containers": [{"name": "c", "image": "lookup:1.0", "volumeMounts": [{"name": "default", "mountPath": "/d"}]}],
        "volumes": [{"name": "default", "persistentVolumeClaim": {"claimName": name}}],
    });
    post(&client, &format!("{NAMESPACE}/pods"), &object("Pod", pod)).await?;
    let (pods, one) = (format!("{NAMESPACE}/pods?labelSelector=app%3D{name}"), Sum { wanted: 1, patience: TIMEOUT });
    until(&client, &pods, one, |pod| u64::from(pod["status"]["phase"] == "Running")).await?;

    // The files are written directly, because `set` syncs the disk twice for each key.
    let claim = client.get(&format!("{claims}/{name}")).await?;
    let volume = claim["spec"]["volumeName"].as_str().context("the claim is bound")?;
    let store = cluster.data_dir().join("nodes/dhow-1/volumes").join(volume).join(".dhow/keyvalue");
    std::fs::create_dir_all(&store)?;
    (0..keys).try_for_each(|key| std::fs::write(store.join(format!("key-{key}")), [b'x'; 100]))?;

    let service = json!({"type": "NodePort", "selector": {"app": name}, "ports": [{"port": 8080}]});
    let service = client.create(&format!("{NAMESPACE}/services"), &object("Service", service)).await?;
    let port = service["spec"]["ports"][0]["nodePort"].as_u64().context("the Service has a node port")?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, u16::try_from(port)?));
    answered(address, "/key-0", TIMEOUT).await?;
    Ok(address)
}
