//! Counts the commands that run on an agent with 512 GiB of address space, as on a kernel with 39-bit addresses.
//!
//! `DHOW_OTHER_AGENT` names a second binary to compare with, such as an earlier release.

use crate::cluster::{binary, post, start_node};
use crate::control::{Control, Resident};
use crate::figure;
use anyhow::ensure;
use dhow_testing::{Dhow, ON_FULL_DISKS};
use serde_json::{Value as Tree, json};
use std::path::Path;
use std::time::{Duration, Instant};

const PODS: &str = "/api/v1/namespaces/default/pods";
/// More than the node has room for.
const CREATED: usize = 1000;
const TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) async fn measure() -> anyhow::Result<()> {
    fill("this build", &binary()?).await?;
    if let Some(other) = std::env::var_os("DHOW_OTHER_AGENT") {
        fill("the other agent", Path::new(&other)).await?;
    }
    Ok(())
}

async fn fill(who: &str, binary: &Path) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let control = Control::start(dir.path())?;
    let dhow = Dhow::new(binary).wrapped(["sh", "-c", r#"ulimit -v 536870912 && exec "$0" "$@""#]);
    let agent = start_node(&mut control.agent(&dhow, &dir.path().join("agent"), "board")?.args(ON_FULL_DISKS))?;
    control.dhow(&["push", "tests/guests/idle.wasm", "idle:1.0"])?;

    let client = control.client()?;
    let spec = json!({"restartPolicy": "Never", "containers": [{"name": "idle", "image": "idle:1.0"}]});
    for number in 0..CREATED {
        post(&client, PODS, &json!({"metadata": {"name": format!("idle-{number}")}, "spec": spec})).await?;
    }
    let (begun, mut previous) = (Instant::now(), [0; 3]);
    let [running, failed, unscheduled] = loop {
        tokio::time::sleep(Duration::from_secs(3)).await;
        let list = client.get(PODS).await?;
        let count =
            |is: fn(&Tree) -> bool| list["items"].as_array().into_iter().flatten().filter(|pod| is(pod)).count();
        let counts = [
            count(|pod| pod["status"]["phase"] == "Running"),
            count(|pod| pod["status"]["phase"] == "Failed"),
            count(|pod| pod["spec"]["nodeName"].is_null()),
        ];
        if counts == previous && counts[0] > 0 && counts.iter().sum::<usize>() == CREATED {
            break counts;
        }
        ensure!(begun.elapsed() < TIMEOUT, "the Pods did not settle; running, failed and unscheduled: {counts:?}");
        previous = counts;
    };
    let outcome = format!("{running} run, {failed} failed, {unscheduled} were not scheduled");
    figure(&format!("{who}: {CREATED} commands in 512 GiB"), outcome);
    figure("the agent with them, resident", Resident::of(agent.id())?);
    Ok(())
}
