//! Tests operators written with third-party frameworks. Each reconciles the same custom resource with the permissions
//! of its ServiceAccount. `.ci/install` builds them.

use crate::harness::{self, Cluster, DHOW, eventually};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use dhow_testing::{Lines, Process, skip, tools};
use serde_json::Value as Tree;
use std::path::Path;
use std::process::{Command, Stdio};

/// The manifests and sources of the operators.
const HERE: &str = "tests/clients/operators";

/// An operator, as its framework wants it.
struct Operator {
    language: &'static str,
    /// Relative to the directory of its tool.
    program: &'static str,
    /// The arguments of the two processes.
    args: [&'static str; 2],
    /// What it needs beside its account.
    manifests: &'static [&'static str],
    /// What a process says while another one leads.
    waits: &'static str,
    /// Whether it looks after ConfigMaps, not only after Greetings.
    watches_children: bool,
}

#[test]
fn controller_runtime_serves_a_kind() {
    serves_greetings(&Operator {
        language: "go",
        program: "bin/greeter-go",
        args: [""; 2],
        manifests: &[],
        waits: "Attempting to acquire leader lease",
        watches_children: true,
    });
}

#[test]
fn kube_rs_serves_a_kind() {
    serves_greetings(&Operator {
        language: "rust",
        program: "bin/greeter-rust",
        args: [""; 2],
        manifests: &[],
        waits: "another one leads",
        watches_children: true,
    });
}

#[test]
fn kopf_serves_a_kind() {
    serves_greetings(&Operator {
        language: "python",
        program: "venv/bin/kopf",
        args: [
            "run tests/clients/operators/python/greeter.py --namespace=default --priority=2",
            "run tests/clients/operators/python/greeter.py --namespace=default --priority=1",
        ],
        manifests: &["python/peering.yaml", "python/peers.yaml"],
        waits: "Initial authentication has finished",
        watches_children: false,
    });
}

fn serves_greetings(operator: &Operator) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let program = tools().join(format!("operator-{}", operator.language)).join(operator.program);
    if !program.exists() {
        let language = operator.language;
        return skip(format!("the operator is not built: run `.ci/install operator-{language}`"));
    }
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    for manifest in ["greeting.yaml", "account.yaml"].iter().chain(operator.manifests) {
        cluster.dhow(&["apply", "-f", &format!("{HERE}/{manifest}")]);
    }
    let kubeconfig = kubeconfig_of_account(&cluster);
    let start = |name: &'static str, args: &str| {
        let mut command = Command::new(&program);
        command.current_dir(root).args(args.split_whitespace());
        command.env("KUBECONFIG", &kubeconfig).env("NAME", name).env("NAMESPACE", "default");
        Running::start(name, command)
    };
    let greet = |text: &str| {
        let greeting = format!(
            "apiVersion: example.com/v1\nkind: Greeting\nmetadata: {{name: hello, namespace: default}}\nspec: {{text: {text}}}\n"
        );
        cluster.dhow(&["apply", "-f", &cluster.manifest("greeting.yaml", &greeting)]);
        answer(&cluster, text)
    };

    let mut first = start("first", operator.args[0]);
    assert_eq!(greet("Hello"), "first");
    let mut second = start("second", operator.args[1]);
    second.lines.line_with(operator.waits);
    assert_eq!(greet("Hi"), "first", "only one leads");
    first.end();
    assert_eq!(greet("Bye"), "second", "the next one leads");
    if operator.watches_children {
        cluster.dhow(&["delete", "configmap", "hello"]);
        answer(&cluster, "Bye");
    }

    cluster.dhow(&["delete", "greeting", "hello"]);
    let left = get(&cluster, "configmap", "farewell").expect("it was made before the finalizer went");
    assert_eq!(left["data"]["to"], "hello");
    eventually(|| match get(&cluster, "configmap", "hello") {
        Some(_) => Err("the ConfigMap outlives its owner".to_owned()),
        None => Ok(()),
    });
    second.end();
}

/// Waits until the operator has seen a text, and says which process it was.
#[track_caller]
fn answer(cluster: &Cluster, text: &str) -> String {
    eventually(|| {
        let (greeting, shown) = (get(cluster, "greeting", "hello"), get(cluster, "configmap", "hello"));
        let (Some(greeting), Some(shown)) = (&greeting, &shown) else { return Err(format!("{greeting:?} {shown:?}")) };
        let (meta, status) = (&greeting["metadata"], &greeting["status"]);
        if status["text"] != text || shown["data"]["text"] != text || status["observedGeneration"] != meta["generation"]
        {
            return Err(format!("{greeting} {shown}"));
        }
        let owner = &shown["metadata"]["ownerReferences"][0];
        assert_eq!((&owner["uid"], &owner["controller"]), (&meta["uid"], &Tree::Bool(true)));
        assert_eq!(meta["finalizers"][0], "example.com/farewell");
        Ok(status["by"].as_str().unwrap().to_owned())
    })
}

fn get(cluster: &Cluster, kind: &str, name: &str) -> Option<Tree> {
    let output = cluster.run(DHOW, &["get", kind, name, "-o", "json"]);
    output.status.success().then(|| serde_json::from_slice(&output.stdout).unwrap())
}

/// Writes a kubeconfig with the token of the operators' account.
fn kubeconfig_of_account(cluster: &Cluster) -> String {
    let admin = std::fs::read_to_string(cluster.kubeconfig()).unwrap();
    let server = admin.lines().find_map(|line| line.trim().strip_prefix("server: ")).unwrap();
    let secret = eventually(|| {
        let secret = get(cluster, "secret", "greeter").unwrap();
        if secret["data"]["token"].is_string() { Ok(secret) } else { Err("the Secret has no token yet".to_owned()) }
    });
    let decode = |field: &str| BASE64.decode(secret["data"][field].as_str().unwrap()).unwrap();
    let (ca, token) = (secret["data"]["ca.crt"].as_str().unwrap(), harness::text(&decode("token")));
    let config = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: own\n\
         clusters: [{{name: own, cluster: {{server: {server}, certificate-authority-data: {ca}}}}}]\n\
         users: [{{name: own, user: {{token: {token}}}}}]\n\
         contexts: [{{name: own, context: {{cluster: own, user: own, namespace: default}}}}]\n"
    );
    cluster.manifest("greeter.kubeconfig", &config)
}

/// A process of an operator, ended with the test.
struct Running {
    child: Process,
    lines: Lines,
}

impl Running {
    fn start(name: &'static str, mut command: Command) -> Running {
        let mut child = Process::spawn(command.stderr(Stdio::piped())).unwrap();
        let lines = Lines::read(name, child.stderr.take().unwrap());
        Running { child, lines }
    }

    /// Asks it to end, and waits until it has.
    fn end(&mut self) {
        self.child.terminate().unwrap();
    }
}
