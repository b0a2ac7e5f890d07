//! A real Prometheus with the files of `samples/prometheus`, which scrapes the load balancer. See "Monitor a cluster".

use anyhow::{Context as _, ensure};
use dhow_testing::{Process, output, tool};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::{self, File};

use super::api::list;
use super::host::{HUB, SERVERS};
use super::testbed::Testbed;
use crate::cargo;

/// The address that users replace. Nothing else in the files is changed, so alerts take their real time.
const PLACEHOLDER: &str = "192.168.1.10:6443";
const ADDRESS: &str = "127.0.0.1:9090";

pub(super) const SECRET: &str = "/api/v1/namespaces/kube-system/secrets/prometheus";

impl Testbed {
    /// The calling thread must outlive the result.
    pub(super) fn start_prometheus(&self) -> anyhow::Result<Process> {
        let dir = self.dir.join("prometheus");
        fs::create_dir_all(&dir)?;
        for name in ["prometheus.yaml", "alerts.yaml", "rbac.yaml"] {
            let text = fs::read_to_string(cargo::root()?.join("samples/prometheus").join(name))?;
            ensure!(name != "prometheus.yaml" || text.contains(PLACEHOLDER), "`{name}` lacks `{PLACEHOLDER}`");
            fs::write(dir.join(name), text.replace(PLACEHOLDER, &format!("{HUB}:6443")))?;
        }
        self.api.run("dhow apply -f prometheus/rbac.yaml")?;
        self.fetch_prometheus_credentials()?;
        let mut command = self.network.hub.command(tool("prometheus"));
        command.arg("--config.file").arg(dir.join("prometheus.yaml")).arg("--storage.tsdb.path").arg(dir.join("data"));
        command.args(["--web.listen-address", ADDRESS]).stderr(File::create(self.dir.join("prometheus.log"))?);
        Process::spawn(&mut command).context("starting Prometheus")
    }

    /// Prometheus reads both files again when they change.
    pub(super) fn fetch_prometheus_credentials(&self) -> anyhow::Result<()> {
        let secret = self.api.get(SECRET)?;
        ["token", "ca.crt"].into_iter().try_for_each(|key| {
            let value = secret["data"][key].as_str().with_context(|| format!("the Secret has no `{key}` yet"))?;
            let content = output(self.network.hub.command("base64").arg("-d"), value)?;
            Ok(fs::write(self.dir.join("prometheus").join(key), content)?)
        })
    }

    /// Returns the name, code and object of each critical alert that fires.
    pub(super) fn critical_alerts(&self) -> anyhow::Result<Vec<String>> {
        let series = self.query(r#"ALERTS{alertstate="firing", severity="critical"}"#)?;
        let describe = |alert: &Value| {
            let labels = ["alertname", "code", "kind", "name"].map(|label| alert["metric"][label].as_str());
            labels.into_iter().flatten().collect::<Vec<_>>().join(" ")
        };
        Ok(list(&series).map(describe).collect())
    }

    /// Checks that Prometheus gets the diagnosis, and that it would get the same one from each control node.
    pub(super) fn check_exports(&self) -> anyhow::Result<()> {
        let scraped = self.query(r#"up{job="problems"} == 1"#)?;
        ensure!(list(&scraped).next().is_some(), "Prometheus cannot scrape the problems");
        let read = |server| -> anyhow::Result<BTreeSet<String>> {
            let page = self.api.at(server).text("GET", "/metrics/problems", None)?;
            let is_result =
                |line: &&str| line.starts_with("dhow_problem") || line.starts_with("dhow_diagnosis_unchecked");
            Ok(page.lines().filter(is_result).map(str::to_owned).collect())
        };
        let [first, others @ ..] = SERVERS;
        let expected = read(first)?;
        others.into_iter().try_for_each(|other| {
            let differences = &read(other)? ^ &expected;
            ensure!(differences.is_empty(), "{first} and {other} export different diagnoses: {differences:?}");
            Ok(())
        })
    }

    fn query(&self, query: &str) -> anyhow::Result<Value> {
        let mut curl = self.network.hub.command("curl");
        curl.args([
            "--disable",
            "--silent",
            "--show-error",
            "--fail",
            "--max-time",
            "20",
            "--data-urlencode",
            "query@-",
        ]);
        let answer =
            output(curl.arg(format!("http://{ADDRESS}/api/v1/query")), query).context("querying Prometheus")?;
        Ok(serde_json::from_str::<Value>(&answer)?["data"]["result"].take())
    }
}
