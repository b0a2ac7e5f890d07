//! `dhow dev`, `build`, `deploy` and `doctor`, with projects whose builds only copy files. `languages/tests` has the
//! real toolchains.

use crate::harness::{Cluster, eventually, launcher, text};
use dhow_testing::{ChildExt as _, CommandExt as _, Lines, Process, wait_until};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const COPY: &str = "[build]\ncommand = 'test ! -e broken && cp src/app.wasm app.wasm'\n";
const SITE: &str = "[build]\ncommand = 'mkdir -p dist && cp page.html dist/index.html'\n";

/// A project in a folder whose name has spaces.
struct Folder(PathBuf);

impl Folder {
    fn new(parent: &Path, files: &[(&str, &str)]) -> Self {
        let folder = Self(parent.join("My Shop [1]"));
        files.iter().for_each(|(path, text)| folder.save(path, text));
        folder
    }

    /// Saves by renaming, as many editors do.
    fn save(&self, path: &str, content: impl AsRef<[u8]>) {
        let (path, backup) = (self.0.join(path), self.0.join(format!("{path}~")));
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&backup, content).unwrap();
        std::fs::rename(backup, path).unwrap();
    }

    /// Saves a program of the repository, made distinct by a custom section.
    fn save_program(&self, program: &str, version: u8) {
        let bytes = std::fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(program)).unwrap();
        self.save("src/app.wasm", [&bytes[..], &[0, 3, 1, b'v', version]].concat());
    }

    fn command(&self, cluster: Option<&Cluster>, args: &[&str]) -> Command {
        let mut command = launcher().command();
        command.args(args).current_dir(&self.0).env("XDG_DATA_HOME", self.0.with_file_name("data"));
        command.env("KUBECONFIG", cluster.map(Cluster::kubeconfig).unwrap_or_default());
        command
    }

    /// Returns whether the command succeeded, and all its output.
    fn run(&self, cluster: Option<&Cluster>, args: &[&str]) -> (bool, String) {
        let output = self.command(cluster, args).output_in_time().unwrap();
        (output.status.success(), text(&output.stdout) + &text(&output.stderr))
    }

    fn dev(&self, cluster: Option<&Cluster>, more: &[&str]) -> Dev {
        self.dev_on(0, cluster, more)
    }

    fn dev_on(&self, port: u16, cluster: Option<&Cluster>, more: &[&str]) -> Dev {
        let (reader, writer) = std::io::pipe().unwrap();
        let mut command = self.command(cluster, &["dev", "--port", &port.to_string()]);
        let process = Process::spawn(command.args(more).stdout(writer.try_clone().unwrap()).stderr(writer)).unwrap();
        Dev { process: process.ending_with(libc::SIGINT), lines: Lines::read("dhow dev", reader) }
    }
}

struct Dev {
    process: Process,
    lines: Lines,
}

impl Dev {
    #[track_caller]
    fn ready(&self) -> SocketAddr {
        self.lines.after("ready: ").trim_start_matches("http://").split(' ').next().unwrap().parse().unwrap()
    }

    fn interrupt(mut self) {
        self.process.signal(libc::SIGINT).unwrap();
        assert!(self.process.wait_in_time().unwrap().success());
    }
}

/// One kept-alive connection, which never retries a request.
struct Browser(BufReader<TcpStream>);

impl Browser {
    fn at(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(crate::harness::TIMEOUT)).unwrap();
        Self(BufReader::new(stream))
    }

    fn get(&mut self, path: &str) -> (u16, String) {
        self.0.get_mut().write_all(format!("GET {path} HTTP/1.1\r\nhost: localhost:1\r\n\r\n").as_bytes()).unwrap();
        let head: Vec<String> = std::iter::repeat_with(|| self.line()).take_while(|line| !line.is_empty()).collect();
        let body = match head.iter().find_map(|line| line.strip_prefix("content-length: ")) {
            Some(length) => self.exactly(length.parse().unwrap()),
            None => std::iter::repeat_with(|| self.chunk()).take_while(|chunk| !chunk.is_empty()).collect(),
        };
        (head[0][9..12].parse().unwrap(), body)
    }

    fn chunk(&mut self) -> String {
        let length = usize::from_str_radix(&self.line(), 16).unwrap();
        self.exactly(length + 2)[..length].to_owned()
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        line.trim_end().to_owned()
    }

    fn exactly(&mut self, length: usize) -> String {
        let mut bytes = vec![0; length];
        self.0.read_exact(&mut bytes).unwrap();
        text(&bytes)
    }
}

fn start_cluster() -> (tempfile::TempDir, Cluster) {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_without_code(
        &dir.path().join("cluster"),
        &["--ingress-http-port", "0", "--ingress-https-port", "0"],
    );
    (dir, cluster)
}

fn visits(parent: &Path) -> Folder {
    let manifest = include_str!("../../samples/visits/visits.yaml").replace("nodePort: 30091", "");
    let folder =
        Folder::new(parent, &[("dhow.toml", &format!("name = 'visits'\n{COPY}")), ("k8s/app.yaml", &manifest)]);
    folder.save_program("samples/visits/visits.wasm", 0);
    folder
}

fn objects(cluster: &Cluster) -> String {
    cluster.dhow(&["get", "deployments,replicasets,pods,pvc,ingresses,jobs", "-o", "name"])
}

#[test]
fn a_closed_pipe_cleans_up_and_keeps_the_volumes() {
    let (dir, cluster) = start_cluster();
    let folder = visits(dir.path());
    let mut command = folder.command(Some(&cluster), &["dev", "--port", "0"]);
    let mut dev = Process::spawn(command.stdout(Stdio::piped())).unwrap();
    let mut lines = BufReader::new(dev.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("ready: ")));
    drop(lines);
    // The rebuild prints a line.
    folder.save_program("samples/visits/visits.wasm", 1);
    assert!(dev.wait_in_time().unwrap().success());
    assert_eq!(cluster.dhow(&["get", "deployments", "-o", "name"]), "");
    assert_eq!(cluster.dhow(&["get", "pvc", "-o", "name"]).lines().count(), 1);
}

#[test]
fn no_request_fails_and_the_volume_keeps_its_data_while_a_deployment_is_recreated() {
    let (dir, cluster) = start_cluster();
    let folder = visits(dir.path());
    let dev = folder.dev(Some(&cluster), &[]);
    let address = dev.ready();
    let mut browser = Browser::at(address);
    std::thread::scope(|scope| {
        let folder = &folder;
        let saves = scope.spawn(move || {
            for version in 1..=5 {
                folder.save_program("samples/visits/visits.wasm", version);
                assert_eq!(dev.ready(), address);
            }
            dev
        });
        for count in (1..).take_while(|_| !saves.is_finished()) {
            assert_eq!(browser.get("/"), (200, format!("visit {count}\n")));
        }
        let dev = saves.join().unwrap();
        assert_eq!(cluster.dhow(&["images"]).matches("dhow-dev/").count(), 1);
        wait_until("one ReplicaSet", || objects(&cluster).matches("replicaset").count() == 1);

        folder.save("broken", "");
        dev.lines.line_with("visits keeps its previous version");
        assert_eq!(browser.get("/").0, 200);
        assert!(folder.run(Some(&cluster), &["dev"]).1.contains("already running"));
        dev.interrupt();
    });
    wait_until("no objects", || objects(&cluster).is_empty());
    assert_eq!(cluster.dhow(&["images"]), "");
    let blobs = dir.path().join("cluster/nodes/dhow-1/images/sha256");
    wait_until("the node to remove the images", || std::fs::read_dir(&blobs).unwrap().count() == 0);
}

#[test]
fn several_components_run_behind_an_ingress_with_their_logs_and_traps() {
    let (dir, cluster) = start_cluster();
    let workload = |name: &str| {
        format!(
            "{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: {name}}}, spec: {{selector: {{matchLabels: {{app: \
             {name}}}}}, template: {{metadata: {{labels: {{app: {name}}}}}, spec: {{containers: [{{name: {name}, image: \
             {name}, envFrom: [{{configMapRef: {{name: words}}}}]}}]}}}}}}}}\n---\n{{apiVersion: v1, kind: Service, \
             metadata: {{name: {name}}}, spec: {{selector: {{app: {name}}}, ports: [{{port: 8080}}]}}}}"
        )
    };
    let path = |path: &str, kind: &str, name: &str| {
        format!("{{path: {path}, pathType: {kind}, backend: {{service: {{name: {name}, port: {{number: 8080}}}}}}}}")
    };
    let ingress = format!(
        "{{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {{name: shop}}, spec: {{rules: [{{host: shop.test, \
         http: {{paths: [{}, {}]}}}}]}}}}",
        path("/", "Exact", "web"),
        path("/", "Prefix", "api")
    );
    let words =
        |word: &str| format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: words}}, data: {{WORD: {word}}}}}");
    let folder = Folder::new(
        dir.path(),
        &[
            ("web/dhow.toml", SITE),
            ("web/page.html", "0"),
            ("web/k8s/web.yaml", &workload("web")),
            ("services/api/dhow.toml", COPY),
            ("k8s/api.yaml", &workload("api")),
            ("k8s/ingress.yaml", &ingress),
            ("k8s/words.yaml", &words("one")),
        ],
    );
    Folder(folder.0.join("services/api")).save_program("tests/guests/http.wasm", 0);
    let dev = folder.dev(Some(&cluster), &["-n", "shop"]);
    let mut browser = Browser::at(dev.ready());
    for version in ["1", "2", "3"] {
        folder.save("web/page.html", version);
        assert_eq!(dev.lines.line_with("building "), "building web");
        dev.ready();
        assert_eq!(browser.get("/"), (200, version.to_owned()));
    }
    folder.save("k8s/words.yaml", words("two"));
    dev.ready();
    assert_eq!(browser.get("/env?WORD"), (200, "two".to_owned()));
    assert_eq!(browser.get("/panic").0, 500);
    assert!(dev.lines.line_with("as I was told").starts_with("api | "));
    dev.lines.line_with("api | wasm backtrace");

    folder.save("k8s/api.yaml", workload("api").replace("name: words", "name: missing"));
    assert!(dev.lines.line_with("error: rolling out deployment.apps/api").contains("missing"));
    assert_eq!(browser.get("/env?WORD"), (200, "two".to_owned()));
    folder.save("k8s/api.yaml", workload("api"));
    dev.ready();
    std::fs::remove_file(folder.0.join("k8s/ingress.yaml")).unwrap();
    dev.lines.line_with("ingress.networking.k8s.io/shop deleted");
    let service =
        "{apiVersion: v1, kind: Service, metadata: {name: typo}, spec: {selector: {a: b}, ports: [{port: 1}]}}";
    folder.save("k8s/typo.yaml", service);
    dev.lines.line_with("problem: Service shop/typo: The Service selects no Pod");
    dev.interrupt();
    wait_until("no namespace", || !cluster.dhow(&["get", "namespaces"]).contains("shop"));
}

#[test]
fn deployed_objects_are_pinned_and_dev_leaves_them_alone() {
    let (dir, cluster) = start_cluster();
    let folder = visits(dir.path());
    folder.save("k8s.dev/secret.yaml", "{apiVersion: v1, kind: Secret, metadata: {name: local}}");
    let has_secret = || cluster.dhow(&["get", "secrets", "-o", "name"]).contains("secret/local");
    let (has_deployed, output) = folder.run(Some(&cluster), &["deploy"]);
    assert!(has_deployed && !has_secret(), "{output}");
    let image = cluster.dhow(&["get", "deployment/visits", "-o", "jsonpath={.spec.template.spec.containers[0].image}"]);
    assert!(image.starts_with("visits:") && image.contains("@sha256:"), "{image}");
    assert!(crate::harness::http_get(cluster.node_port("visits"), "/").contains("visit 1\n"));

    let dev = folder.dev(Some(&cluster), &[]);
    dev.lines.line_with("deployment.apps/visits exists and was not created by `dhow dev`");
    cluster.dhow(&["delete", "deployment/visits", "service/visits"]);
    folder.save("notes.txt", "");
    assert_eq!(Browser::at(dev.ready()).get("/"), (200, "visit 2\n".to_owned()));
    assert!(has_secret());
    dev.interrupt();
    wait_until("only the claim", || objects(&cluster) == "persistentvolumeclaim/visits\n");

    folder.save("src/app.wasm", wat::parse_str(r#"(module (memory 1) (func (export "_start") unreachable))"#).unwrap());
    let (has_deployed, output) = folder.run(Some(&cluster), &["deploy"]);
    assert!(!has_deployed && output.contains("exited with code 134"), "{output}");
}

#[test]
fn each_deployment_runs_its_migration_before_it_changes_a_workload() {
    let (dir, cluster) = start_cluster();
    let folder = visits(dir.path());
    let deploy = |script: &str, sources: &str| {
        let job = format!(
            "{{apiVersion: batch/v1, kind: Job, metadata: {{name: m, annotations: {{dhow.dev/before-rollout: 'true'}}}}, \
             spec: {{backoffLimit: 0, template: {{spec: {{restartPolicy: Never, containers: [{{name: m, image: \
             dhow.dev/toolbox, command: [sh, -c, '{script}'], envFrom: [{sources}]}}]}}}}}}}}"
        );
        folder.save("k8s/z.yaml", job);
        folder.run(Some(&cluster), &["deploy", "--no-wait"])
    };
    let (has_deployed, output) = deploy("exit 1", "");
    assert!(!has_deployed && output.contains("job.batch/m failed, so no workload was changed"), "{output}");
    let (has_deployed, output) = deploy("exit 0", "{secretRef: {name: absent}}");
    assert!(!has_deployed && output.contains("job.batch/m cannot start") && output.contains("absent"), "{output}");
    assert!(!objects(&cluster).contains("deployment"));
    let (has_deployed, output) = deploy("exit 0", "");
    assert!(has_deployed && output.contains("job.batch/m completed\ndeployment.apps/visits created"), "{output}");
}

#[test]
fn init_translates_a_dockerfile_without_running_it() {
    let dir = tempfile::tempdir().unwrap();
    let dockerfile = "FROM a\nRUN touch ran\nCOPY . /src\nCOPY web /web\nCOPY daemon /bin/\nEXPOSE 81\nVOLUME /data\n\
        CMD [\"daemon\", \"-v\"]";
    let main = "package main\nfunc main() {}\n";
    let files = [
        ("go.mod", "module shop\n"),
        ("apps/client/main.go", main),
        ("apps/daemon/main.go", main),
        ("web/a.css", ""),
        ("docker/Dockerfile", dockerfile),
        ("k8s/chart/values.yaml", ""),
        ("dhow.toml", "name = 'My Shop: #1'\napp.entry = './apps/daemon'"),
    ];
    let folder = Folder::new(dir.path(), &files);
    std::fs::write(dir.path().join("outside"), "").unwrap();
    std::os::unix::fs::symlink(dir.path().join("outside"), folder.0.join("web/b.css")).unwrap();
    let (has_adopted, output) = folder.run(None, &["init"]);
    assert!(!has_adopted && output.contains("`name` in dhow.toml is invalid"), "{output}");

    std::fs::remove_file(folder.0.join("dhow.toml")).unwrap();
    let (has_adopted, output) = folder.run(None, &["init"]);
    assert!(has_adopted && output.contains("docker/Dockerfile:2  RUN touch ran"), "{output}");
    assert!(!folder.0.join("ran").exists());
    let read = |file: &str| std::fs::read_to_string(folder.0.join(file)).unwrap();
    assert!(read("dhow.toml").contains("entry = \"./apps/daemon\"\ninclude = [\"web/a.css\"]\n"), "{output}");
    let deployment = read("k8s/deployment.yaml");
    for line in ["args: [\"-v\"]", "containerPort: 81", "mountPath: /data,"] {
        assert!(deployment.contains(line), "{deployment}");
    }
}

#[test]
fn init_overwrites_nothing_and_doctor_asks_for_it() {
    let dir = tempfile::tempdir().unwrap();
    let folder =
        Folder::new(dir.path(), &[("api/app.py", "from flask import Flask\nimport numpy\napp = Flask(__name__)\n")]);
    // As PowerShell saves it.
    let units = "\u{feff}flask\r\nnumpy".encode_utf16().flat_map(u16::to_le_bytes);
    folder.save("api/requirements.txt", units.collect::<Vec<_>>());
    // Without tools, nothing is built.
    let output = folder.command(None, &["doctor"]).env("PATH", &folder.0).output_in_time().unwrap();
    let report = text(&output.stdout);
    assert!(report.contains("change   run `dhow init`") && report.contains("numpy does not work"), "{report}");
    assert!(folder.run(None, &["init"]).1.contains("name the application's own folder"));

    let (has_adopted, output) = folder.run(None, &["init", "api"]);
    assert!(has_adopted && output.contains("wrote dhow.toml\nwrote k8s/deployment.yaml"), "{output}");

    let settings = "name = 'other'\napp.entry = 'app:app'";
    folder.save("api/dhow.toml", settings);
    let (has_adopted, output) = folder.run(None, &["init", "api"]);
    assert!(
        has_adopted && output.contains("kept your dhow.toml\nkept your k8s") && !output.contains("wrote"),
        "{output}"
    );
    assert_eq!(std::fs::read_to_string(folder.0.join("api/dhow.toml")).unwrap(), settings);
}

#[test]
fn doctor_reports_what_it_sees_in_its_sandbox() {
    let (dir, temporary) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let folder = Folder::new(dir.path(), &[("dhow.toml", &format!("name = 'a'\n{COPY}"))]);
    folder.save_program("tests/guests/tool.wasm", 0);
    let service = TcpListener::bind("127.0.0.1:0").unwrap();
    let host = format!("host.dhow.internal:{}", service.local_addr().unwrap().port());
    let doctor = |pods: &[(&str, &str)]| {
        let pod = |(fields, _): &(&str, &str)| {
            let policy = if fields.contains("ports") { "Always" } else { "Never" };
            format!(
                "---\n{{apiVersion: v1, kind: Pod, metadata: {{name: a}}, spec: {{restartPolicy: {policy}, containers: \
                 [{{name: a, image: a, volumeMounts: [{{name: v, mountPath: /v}}], args: {fields}}}], \
                 volumes: [{{name: v, persistentVolumeClaim: {{claimName: v}}}}]}}}}\n"
            )
        };
        folder.save("k8s/pods.yaml", pods.iter().map(pod).collect::<String>());
        let mut command = folder.command(None, &["doctor"]);
        command.env("TMPDIR", temporary.path());
        command
    };
    let secret = "[exit, '1'], env: [{name: URL, valueFrom: {secretKeyRef: {name: db, key: url}}}]";
    let working = [
        ("[echo, '70'], ports: [{containerPort: 70}]", "listens on port 70\n  ok       answers"),
        ("[write, /v/a, b]", "wrote in volumes: /v/a"),
        ("[call, 'db.invalid:5432', a]", "a PostgreSQL database at db.invalid:5432"),
        (&format!("[call, '{host}', a]"), &host),
    ];
    for (code, pods) in [
        (0, &working[..]),
        (3, &[(secret, "lacks the variable URL from the Secret `db`")]),
        (1, &[("[panic]", "as I was told"), ("[write, /a, b]", "wrote outside volumes: /a")]),
    ] {
        let output = doctor(pods).output_in_time().unwrap();
        let report = text(&output.stdout) + &text(&output.stderr);
        assert!(report.starts_with("This runs the project's code") && output.status.code() == Some(code), "{report}");
        assert!(pods.iter().all(|(_, says)| report.contains(says)), "{report}");
    }
    service.set_nonblocking(true).unwrap();
    assert!(service.accept().is_err());

    let mut process = Process::spawn(doctor(&[("[sleep]", "")]).stdout(Stdio::null()).stderr(Stdio::null())).unwrap();
    let sandboxes = || temporary.path().read_dir().unwrap().flatten();
    let has_volume =
        |it: std::fs::DirEntry| it.path().join("sandbox/volumes").read_dir().is_ok_and(|it| it.count() > 0);
    eventually(|| sandboxes().any(has_volume).then_some(()).ok_or("no Pod has started".to_owned()));
    process.signal(libc::SIGINT).unwrap();
    assert!(!process.wait_in_time().unwrap().success() && sandboxes().count() == 0);
    folder.save("broken", "");
    assert!(folder.run(None, &["doctor"]).1.contains("fails    does not build"));
}

#[test]
fn doctor_adds_the_ports_and_folders_that_it_sees() {
    let dir = tempfile::tempdir().unwrap();
    let manifests = "\
apiVersion: apps/v1
kind: Deployment
metadata: {name: a}
spec:
  selector: {matchLabels: {app: a}}
  template:
    metadata: {labels: {app: a}}
    spec:
      containers:
      - name: a # mine
        image: a
        args: [echo, '70']
";
    let migration = "\
apiVersion: batch/v1
kind: Job
metadata: {name: m, annotations: {dhow.dev/before-rollout: 'true'}}
spec:
  template:
    spec:
      restartPolicy: Never
      containers:
      - name: m
        image: a
        workingDir: /data
        args: [write, /data/a, b]
";
    let settings = format!("name = 'a'\n{COPY}");
    let folder =
        Folder::new(dir.path(), &[("dhow.toml", &settings), ("k8s/a.yaml", manifests), ("k8s/m.yaml", migration)]);
    folder.save_program("tests/guests/tool.wasm", 0);
    let (is_healthy, report) = folder.run(None, &["doctor", "--fix"]);
    for says in ["+         ports:", "wrote k8s/service.yaml", "wrote k8s/claim.yaml", "wrote in volumes: /data/a"] {
        assert!(is_healthy && report.contains(says) && !report.contains("they lack"), "{report}");
    }
    assert!(std::fs::read_to_string(folder.0.join("k8s/a.yaml")).unwrap().contains("- name: a # mine\n"));
}

#[test]
fn cleanup_covers_a_killed_run_and_spares_what_others_have_added() {
    let (dir, cluster) = start_cluster();
    let set = |policy: &str| {
        format!(
            "{{apiVersion: apps/v1, kind: StatefulSet, metadata: {{name: db}}, spec: {{podManagementPolicy: {policy}, \
             selector: {{matchLabels: {{app: visits}}}}, template: {{metadata: {{labels: {{app: visits}}}}, spec: \
             {{containers: [{{name: db, image: visits, volumeMounts: [{{name: data, mountPath: /data}}]}}]}}}}, \
             volumeClaimTemplates: [{{metadata: {{name: data}}, spec: {{accessModes: [ReadWriteOnce], resources: \
             {{requests: {{storage: 1Mi}}}}}}}}]}}}}\n---\n{{apiVersion: v1, kind: Service, metadata: {{name: db}}, spec: \
             {{selector: {{app: visits}}, ports: [{{port: 8080}}]}}}}"
        )
    };
    let folder = visits(dir.path());
    let mut killed = folder.dev(Some(&cluster), &["-n", "shop"]);
    killed.ready();
    killed.process.kill().unwrap();
    killed.process.wait_in_time().unwrap();
    let foreign = cluster.manifest("foreign.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: foreign}}");
    cluster.dhow(&["apply", "-n", "shop", "-f", &foreign]);

    folder.save("k8s/app.yaml", set("Parallel"));
    let dev = folder.dev(Some(&cluster), &["-n", "shop"]);
    dev.lines.line_with("deployment.apps/visits deleted");
    let address = dev.ready();
    wait_until("the old Pod to end", || !cluster.dhow(&["get", "-n", "shop", "pods"]).contains("visits-"));
    assert_eq!(Browser::at(address).get("/"), (200, "visit 1\n".to_owned()));
    folder.save("k8s/app.yaml", set("Invalid"));
    dev.lines.line_with("error: applying statefulset.apps/db");
    assert_eq!(Browser::at(address).get("/"), (200, "visit 2\n".to_owned()));
    // The field is immutable, so the StatefulSet is replaced.
    folder.save("k8s/app.yaml", set("OrderedReady"));
    assert_eq!(Browser::at(dev.ready()).get("/"), (200, "visit 3\n".to_owned()));
    dev.interrupt();
    let left = || cluster.dhow(&["get", "-n", "shop", "statefulsets,services,pvc,configmaps", "-o", "name"]);
    wait_until("only other objects", || left() == "configmap/foreign\nconfigmap/kube-root-ca.crt\n");
    assert!(cluster.dhow(&["get", "namespace", "shop"]).contains("Active"));
}

#[test]
fn a_corrected_command_stops_the_build_and_a_site_publishes_no_ignored_file() {
    let (dir, cluster) = start_cluster();
    let files =
        [("dhow.toml", "build.command = 'false'"), ("index.html", "hi"), ("key.pem", "1"), (".gitignore", "*.pem")];
    let folder = Folder::new(dir.path(), &files);
    let port = dhow_testing::reserve_address([127, 0, 0, 1]).unwrap().port();
    let dev = folder.dev_on(port, Some(&cluster), &[]);
    dev.lines.line_with("has not started");
    assert_eq!(Browser::at(([127, 0, 0, 1], port).into()).get("/").0, 502);
    folder.save("dhow.toml", "build.command = 'echo waiting; sleep 1000'");
    dev.lines.line_with("waiting");
    folder.save("dhow.toml", "");
    let mut browser = Browser::at(dev.ready());
    assert_eq!(["/", "/key.pem", "/dhow.toml"].map(|path| browser.get(path).0), [200, 404, 404]);
}

#[test]
fn a_build_packs_an_ignored_file_only_if_it_is_a_product_or_included() {
    if !crate::harness::has_programs(&["git"]) {
        return;
    }
    let (dir, cluster) = start_cluster();
    let settings =
        "app.include = ['public/asked.txt']\nbuild = {command = 'echo >public/built.txt', output = 'public'}";
    let folder = Folder::new(dir.path(), &[("dhow.toml", settings), (".gitignore", "*.txt")]);
    let packed = ["index.html", "asked.txt", "built.txt", "tracked.txt", "theme/a.txt"];
    let omitted = ["key.txt", "local.pem", "theme/b.key"];
    packed.iter().chain(&omitted).for_each(|file| folder.save(&format!("public/{file}"), "1"));
    let script = "git init; git add -f public/tracked.txt; echo '*.pem' >.git/info/exclude
        cd public/theme; git init; echo '*.key' >.gitignore";
    let mut git = Command::new("sh");
    git.args(["-ec", script]).current_dir(&folder.0).env_remove("GIT_DIR").env_remove("GIT_INDEX_FILE");
    git.try_run().unwrap();
    let dev = folder.dev(Some(&cluster), &[]);
    dev.lines
        .line_with(r#"`include = ["public/asked.txt", "public/key.txt", "public/local.pem", "public/theme/b.key"]`"#);
    let mut browser = Browser::at(dev.ready());
    assert_eq!(packed.map(|file| browser.get(&format!("/{file}")).0), [200; 5]);
    assert_eq!(omitted.map(|file| browser.get(&format!("/{file}")).0), [404; 3]);
    dev.interrupt();

    folder.save_program("tests/guests/ledger.wasm", 1);
    folder.save("dhow.toml", "");
    let manifest = "spin_manifest_version = 2\napplication.name = 'a'\ntrigger.http = [{route = '/', component = 'a'}]
        component.a = {source = 'src/app.wasm', files = ['public/theme/*']}";
    folder.save("spin.toml", manifest);
    let (is_built, report) = folder.run(None, &["build"]);
    assert!(is_built && report.contains(r#"add "public/theme/b.key" to `files` in spin.toml"#), "{report}");
}

#[test]
fn each_build_names_the_same_ignored_files() {
    if !crate::harness::has_programs(&["git"]) {
        return;
    }
    let prelude = r#"git init; mkdir -p a/web; echo '*.pem' >.gitignore; cd a
        add() { for file; do mkdir -p $(dirname $file); touch $file; done; }
        ignore() { echo "$1" >>../.gitignore; }
        site() { add $1/index.html; echo "build = {output = '$1', command = '${2:-true}'}" >dhow.toml; }
        spin() { echo "spin_manifest_version = 2
            application.name = 'a'
            trigger.http = [{route = '/', component = 'a'}]
            component.a = {source = '../src/app.wasm', files = ['$1'], exclude_files = ['*/x.pem']}" >spin.toml; }"#;
    for (script, omitted, noted) in [
        ("site .; ignore a/; add k.pem", "k.pem", ""),
        ("site .; ignore 'a/**'; add k.pem", "k.pem", ""),
        ("site .; ignore a/; echo k.key >../.git/info/exclude; add k.key", "k.key", ""),
        ("site . 'echo >k.pem'", "k.pem", ""),
        ("site .; ignore web/; add web/a.wasm", "web/a.wasm", ""),
        // Only a folder that is published has its ignored files named.
        ("site .; ignore '!node_modules'; add node_modules/k.pem", "node_modules/k.pem", ""),
        ("site .; echo '!target' >web/.gitignore; add target/k.pem web/target/k.pem", "web/target/k.pem", ""),
        ("site web; add web/__pycache__/k.pem", "web/__pycache__/k.pem", ""),
        ("site web; add web/c/CACHEDIR.TAG web/c/k.pem", "web/c/k.pem", ""),
        ("site web 'test -e web/made.pem || echo >web/made.pem'; add web/k.pem", "web/k.pem", ""),
        ("spin 'link/*'; add web/a web/k.pem; ln -s web link", "web/k.pem", ""),
        ("spin 'web/*'; add k.pem; ln -s ../k.pem web/link", "web/link", ""),
        ("spin web/link; add k.pem; ln -s ../k.pem web/link", "", ""),
        ("spin 'web/*'; add web/.gitkeep web/k.pem web/x.pem", "", "web/k.pem"),
        ("spin web/k.pem; add web/k.pem", "", ""),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::new(dir.path(), &[]);
        folder.save_program("tests/guests/ledger.wasm", 1);
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("{prelude}\n{script}")]).current_dir(&folder.0);
        shell.env_remove("GIT_DIR").env_remove("GIT_INDEX_FILE").try_run().unwrap();
        for _ in 0..2 {
            let (is_built, report) = Folder(folder.0.join("a")).run(None, &["build"]);
            let named = ["warning: left out, because Git ignores them: ", "note: packed, although Git ignores them: "]
                .map(|start| report.lines().find_map(|line| line.strip_prefix(start)).unwrap_or_default());
            assert_eq!((is_built, named), (true, [omitted, noted]), "{script}: {report}");
        }
    }
}

#[test]
fn an_image_lacks_what_the_docker_image_would_lack() {
    let prelude = r#"mkdir -p web/old; touch web/a.js web/dev.js web/old/b.js
        printf 'web/dev.js\nweb/old\nweb/made.js\n' >.dockerignore
        echo 'test -e web/made.js || touch web/made.js; mkdir -p .dhow/image; cp -r src/app.wasm web .dhow/image' >make
        printf "[build]\noutput = '.dhow/image'\ncommand = 'sh make'\n$0" >dhow.toml"#;
    let omitted = "note: left out, because of .dockerignore or `sources`: ";
    for (settings, start, named, packed) in [
        ("", "warning: packed, although Docker ignores them: ", "web/dev.js, web/old/", "a.js dev.js made.js old/b.js"),
        ("sources = ['.']", omitted, "web/dev.js, web/old/", "a.js made.js"),
        ("sources = ['.']\n[app]\ninclude = ['web', 'web/dev.js']", omitted, "web/old/", "a.js dev.js made.js"),
        ("sources = ['src']", omitted, "web/", "made.js"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::new(dir.path(), &[]);
        folder.save_program("tests/guests/ledger.wasm", 1);
        Command::new("sh").args(["-ec", prelude, settings]).current_dir(&folder.0).try_run().unwrap();
        for _ in 0..2 {
            let (is_built, report) = folder.run(None, &["build"]);
            assert!(is_built && report.contains(&format!("{start}{named}\n")), "{settings}: {report}");
            let files = ["a.js", "dev.js", "made.js", "old/b.js"].into_iter();
            let found: Vec<_> = files.filter(|file| folder.0.join(".dhow/image/web").join(file).exists()).collect();
            assert_eq!(found.join(" "), packed, "{settings}");
        }
    }
}

#[test]
fn dev_starts_and_stops_a_cluster_and_can_keep_volumes() {
    let dir = tempfile::tempdir().unwrap();
    let folder = visits(dir.path());
    for count in [1, 2] {
        let dev = folder.dev(None, &["--keep-volumes"]);
        assert_eq!(Browser::at(dev.ready()).get("/"), (200, format!("visit {count}\n")));
        dev.interrupt();
        assert!(folder.run(None, &["down"]).1.contains("no cluster is running"));
    }
}

#[test]
fn dev_refuses_a_taken_port_and_a_remote_node_and_stops_a_build_loop() {
    let (dir, cluster) = start_cluster();
    let stamping = "[build]\ncommand = 'echo x >>builds && mkdir -p dist && cp builds dist/index.html'";
    let folder = Folder::new(dir.path(), &[("dhow.toml", stamping)]);
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    assert!(folder.run(Some(&cluster), &["dev", "--port", &port]).1.contains(&format!("port {port} is in use")));

    cluster.dhow(&[
        "apply",
        "-f",
        &cluster.manifest("node.yaml", "{apiVersion: v1, kind: Node, metadata: {name: far}}"),
    ]);
    assert!(folder.run(Some(&cluster), &["dev"]).1.contains("its node `far` is another machine"));

    let dev = folder.dev(Some(&cluster), &["--allow-remote"]);
    dev.lines.line_with("builds` changes with each build");
    assert_eq!(Browser::at(dev.ready()).get("/"), (200, "x\nx\nx\n".to_owned()));
    dev.interrupt();
    assert_eq!(std::fs::read_to_string(folder.0.join("builds")).unwrap(), "x\nx\nx\n");
}

#[test]
fn failed_builds_say_what_to_do() {
    let dir = tempfile::tempdir().unwrap();
    let folder = Folder::new(dir.path(), &[("a.txt", "")]);
    assert!(folder.run(None, &["build"]).1.contains("contains no project"));
    for (build, says) in [
        ("command = 'no-such-compiler a.c'", "no-such-compiler is missing"),
        ("command = 'true'", "did not produce a .wasm file"),
        ("command = 'touch a.wasm b.wasm'", "several results"),
        ("command = 'read answer'", "failed (exit status: 1)"),
        ("command = 'rm b.wasm; mkdir dist; touch dist/old.wasm'", "several results"),
        ("command = 'mkdir k8s'\noutput = '.'", "would contain the manifests"),
        ("command = 'sleep 1000 & echo $! >pid; wait'\ntimeout-seconds = 2", "did not finish within 2 s"),
    ] {
        folder.save("dhow.toml", format!("[build]\n{build}"));
        let (has_built, output) = folder.run(None, &["build"]);
        assert!(!has_built && output.contains(says), "{build}: {output}");
    }
    let stat = format!("/proc/{}/stat", std::fs::read_to_string(folder.0.join("pid")).unwrap().trim());
    eventually(|| std::fs::read_to_string(&stat).ok().filter(|stat| !stat.contains(") Z")).map_or(Ok(()), Err));

    std::fs::remove_dir(folder.0.join("k8s")).unwrap();
    folder.save("dhow.toml", "build.command = 'cargo build --target wasm32-none'");
    let (is_healthy, output) = folder.run(None, &["doctor"]);
    assert!(
        !is_healthy && output.contains("ok       cargo") && output.contains("rustup target add wasm32-none"),
        "{output}"
    );
}
