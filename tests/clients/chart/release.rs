//! An installed release, whose Pods run on the loopback interface with the arguments of their StatefulSets.

use super::{CHART, run};
use crate::harness::{eventually, launcher, own_address, text};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_client::{Client, Config};
use dhow_testing::{Lines, Node, Process};
use serde_json::{Value as Tree, json};
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// A process that is killed when this is dropped.
pub struct Pod {
    _process: Process,
    output: Lines,
    pub log: Lines,
}

impl Pod {
    fn spawn(command: &mut Command) -> Self {
        let (mut process, output) = Process::with_lines("output", command.stderr(Stdio::piped())).unwrap();
        Self { output, log: Lines::read("log", process.stderr.take().unwrap()), _process: process }
    }

    /// Waits until it serves. Returns the URL of a control node.
    #[track_caller]
    pub fn ready(&self) -> String {
        self.output.after("ready: ")
    }
}

pub struct Release {
    /// The URL that stands for the Service `dhow-api` in Pods that start from now on.
    pub service: String,
    helm: String,
    client: Client,
    runtime: tokio::runtime::Runtime,
    _outer: Node,
    dir: tempfile::TempDir,
}

impl Release {
    pub fn install(helm: String, values: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let outer = launcher().server(dir.path(), "127.0.0.1:0").start().unwrap();
        let service = outer.ready().to_owned();
        let config = Config::from_kubeconfig(&dir.path().join("dhow.kubeconfig")).unwrap();
        let account = dir.path().join("account");
        fs::create_dir(&account).unwrap();
        fs::write(account.join("ca.crt"), config.ca_pem.as_ref().unwrap()).unwrap();
        let (client, runtime) = (Client::new(config).unwrap(), tokio::runtime::Runtime::new().unwrap());
        let release = Self { service, helm, client, runtime, _outer: outer, dir };
        release.upgrade(values).unwrap();
        let path = "/api/v1/namespaces/default/serviceaccounts/dhow-control/token";
        let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}});
        let answer = release.runtime.block_on(release.client.create(path, &request)).unwrap();
        fs::write(account.join("token"), answer["status"]["token"].as_str().unwrap()).unwrap();
        release
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn upgrade(&self, values: &str) -> Result<String, String> {
        run(Command::new(&self.helm)
            .env("HOME", self.dir.path())
            .env("KUBECONFIG", self.path("dhow.kubeconfig"))
            .args(["upgrade", "--install", "dhow", CHART, "--reuse-values", "--disable-openapi-validation"])
            .args(["--set", "image.repository=dhow", "--set", values]))
    }

    fn get(&self, path: &str) -> Tree {
        self.runtime.block_on(self.client.get(path)).unwrap()
    }

    /// Starts a Pod, such as `control-0`. Only its paths and addresses differ from the chart's.
    pub fn start(&self, pod: &str) -> Pod {
        let component = pod.split_once('-').unwrap().0;
        let set = self.get(&format!("/apis/apps/v1/namespaces/default/statefulsets/dhow-{component}"));
        let spec = &set["spec"]["template"]["spec"];
        let claim =
            spec["volumes"].as_array().unwrap().iter().find_map(|it| it["persistentVolumeClaim"]["claimName"].as_str());
        let (path, ip) = (|name: &str| self.path(name).display().to_string(), own_address(self.dir.path()));
        let mut command = launcher().command();
        command.arg(spec["containers"][0]["args"][0].as_str().unwrap());
        for arg in spec["containers"][0]["args"].as_array().unwrap().iter().skip(1).filter_map(Tree::as_str) {
            let flag = arg.split('=').next().unwrap();
            let value = match flag {
                // These names would be looked up in the machine's DNS.
                "--tls-san" | "--chart-peer" => continue,
                "--name" => format!("dhow-{pod}"),
                "--data-dir" => path(pod),
                "--token-file" => path("token"),
                "--chart-restore-from" => path(claim.unwrap()),
                "--bind" => format!("{ip}:0"),
                "--node-ip" => ip.to_string(),
                "--server" | "--chart-url" => self.service.clone(),
                _ if flag.ends_with("-port") => "0".to_owned(),
                _ => {
                    command.arg(arg);
                    continue;
                }
            };
            command.args([flag, value.as_str()]);
        }
        if component == "control" {
            command.arg("--chart-account-dir").arg(self.path("account")).env("KUBERNETES_SERVICE_HOST", "127.0.0.1");
            command.env("KUBERNETES_SERVICE_PORT", self.client.server().rsplit(':').next().unwrap());
        }
        Pod::spawn(&mut command)
    }

    /// Waits for a key of the Secret `dhow-NAME`.
    #[track_caller]
    pub fn secret(&self, name: &str, key: &str) -> String {
        self.until_secret(name, key, |value| !value.is_empty())
    }

    #[track_caller]
    pub fn until_secret(&self, name: &str, key: &str, is_expected: impl Fn(&str) -> bool) -> String {
        eventually(|| {
            let list = self.get(&format!("/api/v1/secrets?fieldSelector=metadata.name%3Ddhow-{name}"));
            let value = text(&STANDARD.decode(list["items"][0]["data"][key].as_str().unwrap_or_default()).unwrap());
            if is_expected(&value) { Ok(value) } else { Err(format!("{key} of dhow-{name} is `{value}`")) }
        })
    }

    fn dhow(&self, kubeconfig: &str, line: &str) -> Result<String, String> {
        run(launcher()
            .command()
            .current_dir(format!("{CHART}/../.."))
            .env("HOME", self.dir.path())
            .arg("--kubeconfig")
            .arg(self.path(kubeconfig))
            .args(line.split(' ')))
    }

    /// Runs a command with the credentials of a published kubeconfig.
    pub fn with_kubeconfig(&self, secret: &str, line: &str) -> Result<String, String> {
        let mut kubeconfig = dhow_cli_core::yaml::read(&self.secret(secret, "value")).unwrap().remove(0);
        kubeconfig["clusters"][0]["cluster"]["server"] = self.service.as_str().into();
        fs::write(self.path(secret), kubeconfig.to_string()).unwrap();
        self.dhow(secret, line)
    }

    /// Repeats a command in a control node's Pod until it prints `expected`.
    #[track_caller]
    pub fn until(&self, pod: &str, line: &str, expected: &str) {
        eventually(|| {
            let output = self.dhow(&format!("{pod}/dhow.kubeconfig"), line)?;
            if output.contains(expected) { Ok(()) } else { Err(output) }
        });
    }

    /// Waits until that many members vote and are reachable, which makes them endpoints of the API.
    #[track_caller]
    pub fn until_voters(&self, pod: &str, count: usize) {
        eventually(|| {
            let line = "get endpoints kubernetes -o jsonpath={.subsets[*].addresses[*].ip}";
            let addresses = self.dhow(&format!("{pod}/dhow.kubeconfig"), line)?;
            if addresses.split_whitespace().count() == count { Ok(()) } else { Err(addresses) }
        });
    }
}
