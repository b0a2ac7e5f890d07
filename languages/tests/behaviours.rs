//! Runs the table in `languages/behaviours` against one application, natively and in a cluster.

use crate::harness::{eventually, get_once};
use crate::project::Project;
use crate::tools::LANGUAGES;
use dhow_testing::{Process, Server, ServerKind, ServerOptions};
use serde_json::{Value as Json, json};
use std::net::{SocketAddr, TcpListener};

/// The name by which Pods reach this machine.
const HOST: &str = "host.dhow.internal";
const SETTINGS: [(&str, &str); 3] =
    [("SETTING", "a b=ü"), ("STARTUP_SETTING", "production"), ("SECRET_KEY", "a key of at least thirty-two bytes")];

/// A project whose cluster can reach a PostgreSQL server and the table's upstream server.
pub struct Trial {
    pub project: Project,
    postgres: Server,
    upstream_port: u16,
    /// Keeps the port from other tests until the table needs it.
    reservation: std::cell::Cell<Option<TcpListener>>,
}

impl Trial {
    /// Like [`Project::new`].
    #[track_caller]
    pub fn new(name: &str, options: &str, needs: &[&str]) -> Option<Self> {
        crate::tools::has(needs).then_some(())?;
        let postgres = Server::start_with(ServerKind::Postgres, ServerOptions { tls_name: Some(HOST), config: "" })?;
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let upstream_port = listener.local_addr().unwrap().port();
        let project = Project::with_loopback_ports(name, options, &[], &[postgres.port(), upstream_port])?;
        Some(Self { project, postgres, upstream_port, reservation: Some(listener).into() })
    }

    /// Copies the language's test application over the project.
    pub fn add_application(&self, language: &str) {
        self.project.run(&format!("cp -R '{LANGUAGES}/{language}/tests/app/.' ."));
    }

    /// The URL of the database for Pods.
    pub fn database_url(&self) -> String {
        self.database_url_at(HOST)
    }

    /// Configures the deployed application, starts the native one with a command that ends in `exec`, and runs the table.
    /// The test must need `python3`.
    pub fn compare(&self, language: &str, native_command: &str) {
        let (project, ca) = (&self.project, self.postgres.ca_file());
        let in_cluster = self.configure();
        let natively = dhow_testing::reserve_address([127, 0, 0, 1]).unwrap();
        let mut command = project.shell(&project.path(""), native_command);
        command.envs(SETTINGS).env("PORT", natively.port().to_string()).env("no_proxy", "*").env("NO_PROXY", "*");
        command.envs(["SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS", "REQUESTS_CA_BUNDLE"].map(|name| (name, &ca)));
        let _native = Process::spawn(command.env("DATABASE_URL", self.database_url_at("127.0.0.1")))
            .unwrap()
            .ending_with(libc::SIGTERM);
        for address in [natively, in_cluster] {
            eventually(|| {
                let answer = get_once(address, "/t/settings")?;
                answer.contains("a b=").then_some(()).ok_or(answer)
            });
        }
        drop(self.reservation.take());
        project.run(&format!(
            "python3 -B '{LANGUAGES}/behaviours/table.py' http://{natively} http://{in_cluster} --language {language} \
             --upstream-port {} --ca '{}' --ca-key '{}' || {{ dhow logs deployment/{}; false; }}",
            self.upstream_port,
            ca.display(),
            ca.with_file_name("../ca.key").display(),
            project.name,
        ));
    }

    /// Changes the `spec` of the Deployment's Pods. It does not wait for the new ones.
    pub fn change_pods(&self, change: impl FnOnce(&mut Json)) {
        let name = &self.project.name;
        let found = self.project.run(&format!("dhow get deployment {name} -o json"));
        let mut spec = serde_json::from_str::<Json>(&found).unwrap()["spec"].take();
        change(&mut spec["template"]["spec"]);
        self.apply(&json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}));
    }

    pub fn apply(&self, object: &Json) {
        let cluster = self.project.cluster();
        cluster.dhow(&["apply", "-f", &cluster.manifest("object.json", &object.to_string())]);
    }

    /// Gives the Pods the table's settings and volumes. Returns a node port, so that no proxy alters the requests.
    fn configure(&self) -> SocketAddr {
        let (name, url) = (&self.project.name, self.database_url());
        let data = json!({"ca.crt": std::fs::read_to_string(self.postgres.ca_file()).unwrap()});
        self.apply(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "ca"}, "data": data}));
        self.change_pods(|pod| {
            let env = SETTINGS.into_iter().chain([("DATABASE_URL", url.as_str()), ("SSL_CERT_FILE", "/ca/ca.crt")]);
            pod["volumes"] = json!([{"name": "ca", "configMap": {"name": "ca"}}, {"name": "default", "emptyDir": {}}]);
            let container = &mut pod["containers"][0];
            container["env"] = env.map(|(name, value)| json!({"name": name, "value": value})).collect();
            container["volumeMounts"] =
                json!([{"name": "ca", "mountPath": "/ca"}, {"name": "default", "mountPath": "/data"}]);
        });
        self.project.run(&format!("dhow rollout status deployment/{name}"));
        let spec = json!({"type": "NodePort", "selector": {"app": name}, "ports": [{"port": 8080}]});
        self.apply(&json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "table"}, "spec": spec}));
        self.project.cluster().node_port("table")
    }

    fn database_url_at(&self, host: &str) -> String {
        format!("postgres://dhow:secret@{host}:{}/postgres?sslmode=verify-full", self.postgres.port())
    }
}

#[test]
fn check() {
    crate::tools::run_check("behaviours");
}
