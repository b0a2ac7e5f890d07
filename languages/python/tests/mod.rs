//! The Python templates. A build is slow, so one program contains them all, and the Pod's name selects one.

use crate::behaviours::Trial;
use crate::harness::{eventually, launcher};
use crate::notes::{check_notes, check_released_notes};
use crate::project::Project;
use crate::running::{check_logs_and_delete, check_sources, deploy_http};
use crate::tools::{LANGUAGES, wants_latest};
use dhow_testing::{ON_FULL_DISKS, Server, ServerKind, ServerOptions};
use serde_json::{Value as Json, json};

const VENV: &str = "python3 -c 'import ensurepip, tomllib'";
pub const NEEDS: &[&str] = &[VENV, "$TOOLS/bin/mypy", "$TOOLS/bin/ruff"];
pub const SLOW_STEPS: &str = r"pip install|^componentize-py |\.dhow/build\.py";
pub const VERSIONS: &str = "python3 -c 'import sys; print(sys.version, sys.executable)'";

/// Pins the dependencies of the libraries.
const CONSTRAINTS: &str = include_str!("constraints.txt");
const USE_LATEST: &str = "sed -Ei 's/==[0-9.]+//g' pyproject.toml; : >.constraints";
const LIBRARIES: &str = r#"dependencies = ["django==5.2.20", "gunicorn==27.0.1", "httpx==0.29.0",
    "psycopg2==2.9.13", "pyjwt==2.16.0", "python-multipart==0.0.38",
    "requests==2.34.2", "starlette==1.11.2", "#;
const MERGE: &str = "cp ../py-sqlite/web.py sqlite_web.py; cd ../py-postgres
    cp web.py ../py-app/postgres_web.py; cp -R database.py migrations pyproject.toml ../py-app; cd ../py-app
    mkdir -p data translations/de/LC_MESSAGES; touch data/a.json left.json translations/de/LC_MESSAGES/messages.mo
    ln -s key.json data/l.json
    touch db.sqlite3 local_settings.py data/key.json; printf '%s\\n' local_settings.py key.json '*.mo' >>.gitignore";
/// Replaces the build, once it has run.
const PREBUILT: &str = "[build]\ncommand = 'true'\noutput = 'app.wasm'\n";
/// Makes a project use the packages and the program of `py-app`.
const REUSE_BUILD: &str = "ln -s ../py-app/.dhow ../py-app/app.wasm .; rm pyproject.toml; cp ../py-app/dhow.toml .";
/// Changes packed files, and a packed directory.
const REWRITE: &str = "import io, os, shutil; print('end', file=open(file='static/page.css', mode='a'), flush=True)
os.rename(src='static/page.css', dst='static/moved'); text = open('static/moved').read()
io.FileIO('templates/page.html', 'w').write(b'new'); shutil.move('shop', 'store')
print('teal' in text and text.endswith('end\\n'), os.listdir('static'), open('templates/page.html').read(),
    os.path.exists('shop'), os.path.exists('store/urls.py'))";
/// Django has no type annotations.
const LINT: &str = r#""$TOOLS/bin/ruff" check --extend-exclude .dhow; "$TOOLS/bin/ruff" format --diff ./*.py shop
    printf 'follow_imports = "silent"\n[[tool.mypy.overrides]]\nmodule = "django.*"
        ignore_missing_imports = true\n[[tool.mypy.overrides]]\nmodule = "shop.*"
        disallow_subclassing_any = false' >>pyproject.toml
    "$TOOLS/bin/mypy" --cache-dir "$CACHE/mypy" --python-executable .dhow/venv/bin/python ."#;

#[test]
fn python_templates_behave_as_natively() {
    let Some(trial) = Trial::new("py-app", "--lang python --template http", NEEDS) else { return };
    let project = &trial.project;
    let postgres = project.sibling("py-postgres", "--lang python --template postgres");
    let sqlite = project.sibling("py-sqlite", "--lang python --template sqlite");
    trial.add_application("python");
    project.run(MERGE);
    project.edit("pyproject.toml", "dependencies = [", LIBRARIES);
    project.edit("dhow.toml", "web:app", "entry:app");
    project.edit("dhow.toml", "include = [", r#"include = ["data/*.json""#);
    std::fs::write(project.path(".constraints"), CONSTRAINTS).unwrap();
    if wants_latest() {
        project.run(USE_LATEST);
    }
    project.cache_steps(SLOW_STEPS, VERSIONS);
    let remarks = project.run("PIP_CONSTRAINT=.constraints dhow build 2>&1");
    let remarks = remarks
        .replace("warning: left out, because Git ignores them: data/key.json, data/l.json, local_settings.py\n", "");
    assert!(remarks.contains("not packed: differences.json, left.json\n") && !remarks.contains("warning"), "{remarks}");
    assert!(remarks.contains("databases are not packed: db.sqlite3\n"), "{remarks}");
    assert!(
        remarks.contains(r#"`include = ["data/*.json", "data/key.json", "data/l.json", "local_settings.py"]`"#),
        "{remarks}"
    );
    for file in ["data/key.json", "data/l.json", "local_settings.py"] {
        assert!(!project.path(".dhow/stage/app").join(file).exists(), "{file}");
    }
    std::fs::write(project.path("dhow.toml"), PREBUILT).unwrap();
    project.run("mv pyproject.toml pyproject.txt; rm db.sqlite3; ln -s .dhow/app.wasm .");

    deploy_http(project);
    trial.compare("python", "HOME=$PWD exec .dhow/venv/bin/python -m gunicorn -b 127.0.0.1:$PORT -t 0 entry:app");

    let data = json!({"url": trial.database_url().replace("verify-full", "disable")});
    trial.apply(
        &json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "py-postgres-db"}, "stringData": data}),
    );
    for project in [postgres, sqlite] {
        project.run(REUSE_BUILD);
        check_notes(&project, "[]\n");
        assert!(project.run_own_tests().contains("Ran 1 test"));
    }
    check_starlette(&project.sibling("py-starlette", "--lang python"));
    check_logs_and_delete(project);
    check_django(&trial);
    check_commands(&trial);
    check_crash(&trial);

    project.run("mv pyproject.txt pyproject.toml");
    check_sources(project, LINT, "Ran 1 test");
}

#[test]
fn a_released_project_runs() {
    let Some(project) = Project::released("python", "0.4", &[VENV]) else { return };
    project.cache_steps(SLOW_STEPS, VERSIONS);
    check_released_notes(&project, "[]\n");
}

/// One program has the server and the script, so that it is built and compiled only once.
#[test]
fn fastapi_and_a_modbus_bridge_behave_as_natively() {
    let options = ServerOptions { tls_name: Some("host.dhow.internal"), config: "" };
    let Some(broker) = Server::start_with(ServerKind::Mosquitto, options) else { return };
    let (copy, port) = (format!("cp -R '{LANGUAGES}/python/tests/edge' ."), broker.port());
    let Some(project) = Project::create(&copy, "edge", &[VENV, "test -e $TOOLS/python-packages"], &[]) else { return };
    project.cache_steps(SLOW_STEPS, VERSIONS);
    assert!(project.run("dhow init 2>&1").contains("uvicorn main:app --host 0.0.0.0 --port $PORT"));
    let remarks = project.run("dhow build 2>&1");
    assert!(!remarks.contains("warning"), "{remarks}");
    project.run("dhow push .dhow/app.wasm edge");
    let compare = format!(".dhow/venv/bin/python '{LANGUAGES}/python/tests/compare.py'");
    project.run(&format!("{compare} server"));

    let dir = tempfile::tempdir().unwrap();
    let (data, meter) = (dir.path().join("agent"), dir.path().join("meter"));
    project.give_code(&data);
    let token = project.run("dhow token create --agent");
    let agent = launcher().agent(data, project.cluster().url()).args(ON_FULL_DISKS);
    let agent =
        agent.args(["--token", token.trim(), "--name", "device"]).flag("--allow-loopback-port", port.to_string());
    let _agent = agent.flag("--serial-port", format!("meter={}", meter.display())).start().unwrap();
    project.run(&format!("{compare} bridge {port} '{}' '{}'", broker.ca_file().display(), meter.display()));
}

fn check_starlette(project: &Project) {
    project.run(&format!("{REUSE_BUILD}; dhow deploy"));
    assert_eq!(project.front_page(), "Starlette");
    assert_eq!(project.request("/error", "").0, 500);
    assert_eq!(project.request("/?a=%C3%A9", ""), (200, "Starletteé".into()));
    assert!(project.request("/static/page.css", "").1.contains("teal"));
    let numbers = project.run("seq 30000 | tee numbers");
    assert!(project.request("/upload", "-F f=@numbers") == (200, numbers), "the upload differs");
    check_logs_and_delete(project);
}

/// Migrates and uses each database. The later Pods have values that the build has not seen.
fn check_django(trial: &Trial) {
    let project = trial.project.sibling("py-django", "--lang python --template sqlite");
    project.run(&format!("{REUSE_BUILD}; dhow push app.wasm py-app; dhow apply -f k8s/claim.yaml -f k8s/service.yaml"));
    let key = ("SECRET_KEY", "key");
    let url = trial.database_url();
    let postgres = [key, ("DATABASE_URL", &url), ("SSL_CERT_FILE", "/ca/ca.crt"), ("CURRENCY", "USD")];
    for (vendor, variables, page) in
        [("sqlite", &[key][..], "key EUR north True"), ("postgresql", &postgres, "key USD north False")]
    {
        let (status, log) = run_job(trial, vendor, pod(variables), &["python", "manage.py", "migrate"]);
        assert!(status == 0 && log.contains("Applying shop.0001_initial... OK"), "{log}");
        serve_django(trial, &project, variables, page);
        assert_eq!(project.request("/orders", ""), (200, format!("{vendor} []")));
    }
    serve_django(trial, &project, &[key, ("REGION", "south")], "key EUR south False");
    eventually(|| {
        let log = project.run("dhow logs py-django-0");
        log.contains("because the variable REGION is used").then_some(()).ok_or(log)
    });
    project.run("dhow delete pod py-django-0");
}

fn serve_django(trial: &Trial, project: &Project, variables: &[(&str, &str)], page: &str) {
    project.run("dhow delete pod py-django-0 --ignore-not-found");
    let mut spec = pod(variables);
    spec["containers"][0]["ports"] = json!([{"name": "http", "containerPort": 8080}]);
    let metadata = json!({"name": "py-django-0", "labels": {"app": "py-django"}});
    trial.apply(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}));
    assert_eq!(project.front_page(), page);
}

fn check_commands(trial: &Trial) {
    for (name, command, status, text) in [
        ("script", &["flask", "--app", "behaviours:app", "leave", "3"][..], 3, "leaving"),
        ("module", &["python3", "-u", "-m", "calendar", "2024", "2"], 0, "February 2024"),
        ("error", &["python", "-c", "1 / 0"], 1, "ZeroDivisionError"),
        ("hook", &["python", "-c", "import sys; sys.excepthook = lambda *e: print('got', e[1]); 1 / 0"], 1, "got div"),
        ("rewrite", &["python", "-c", REWRITE], 0, "True ['moved'] new False True"),
        ("server", &["gunicorn", "web:app"], 127, "remove the container's `command`"),
    ] {
        let found = run_job(trial, name, pod(&[]), command);
        assert!(found.0 == status && found.1.contains(text), "{command:?}: {found:?}");
    }
}

/// A program that traps with half a transaction in the file leaves neither its lock nor its rows.
fn check_crash(trial: &Trial) {
    let run = |name, rest: &str| {
        let start = "import os, sqlite3; run = sqlite3.connect('/data/crash.db').execute";
        let code = format!("{start}; print(*run('SELECT random()'), flush=True); {rest}");
        run_job(trial, name, pod(&[]), &["python", "-c", &code]).1
    };
    let crashed = run("crash", "run('CREATE TABLE t (a)'); run('INSERT INTO t VALUES (zeroblob(3e6))'); os.abort()");
    let next = run("recovery", "print(*run('SELECT count(*) FROM t'), os.path.getsize('/data/crash.db'))");
    assert!(next.ends_with("(0,) 8192\n"), "{crashed}{next}");
    assert_ne!(crashed.lines().next(), next.lines().next(), "instances share SQLite's random numbers");
}

/// Returns the `spec` of a Pod with the program, a claim for SQLite and the CA of PostgreSQL.
fn pod(variables: &[(&str, &str)]) -> Json {
    let env: Json = variables.iter().map(|(name, value)| json!({"name": name, "value": value})).collect();
    let mounts = json!([{"name": "ca", "mountPath": "/ca"}, {"name": "default", "mountPath": "/data"}]);
    let claim = json!({"name": "default", "persistentVolumeClaim": {"claimName": "py-django"}});
    json!({
        "containers": [{"name": "main", "image": "py-app", "env": env, "volumeMounts": mounts}],
        "volumes": [{"name": "ca", "configMap": {"name": "ca"}}, claim],
        "restartPolicy": "Never",
    })
}

/// Returns the exit code and the log.
fn run_job(trial: &Trial, name: &str, mut pod: Json, command: &[&str]) -> (i64, String) {
    pod["containers"][0]["command"] = json!(command);
    let spec = json!({"backoffLimit": 0, "template": {"spec": pod}});
    trial.apply(&json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}));
    let status = eventually(|| {
        let found = trial.project.run(&format!("dhow get pods -l job-name={name} -o json"));
        let pods: Json = serde_json::from_str(&found).unwrap();
        pods["items"][0]["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"].as_i64().ok_or(found)
    });
    (status, trial.project.run(&format!("dhow logs job/{name}")))
}
