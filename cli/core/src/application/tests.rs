mod dockerfiles;

use super::*;
use dhow_languages::templates::File;
use serde_json::json;

type Files<'a> = &'a [(&'a str, &'a str)];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Language {
    Go,
    Python,
}

const GO_MOD: (&str, &str) = ("go.mod", "module example.com/shop/v2\nrequire github.com/go-chi/chi/v5 v5.0.0\n");
const GO_SERVER: &str = "package main\nimport \"net/http\"\nfunc main() { http.ListenAndServe(\":3000\", nil) }\n";
const HONO: (&str, &str) =
    ("src/index.ts", "import { Hono } from 'hono';\nimport { a } from './a.js';\nexport default a;");
const FLASK: (&str, &str) = ("app.py", "from flask import Flask\napp = Flask(__name__)\n");
const DJANGO: Files<'_> = &[
    ("manage.py", "from django.core.management import execute_from_command_line"),
    ("package.json", "{}"),
    ("requirements.txt", "Django\npsycopg"),
    ("Procfile", "web: gunicorn shop.asgi:application -b 0.0.0.0:8000"),
    ("shop/asgi.py", "application = 1"),
    ("shop/wsgi.py", "from django.core import wsgi\napplication = 1"),
    ("shop/settings.py", "import dj_database_url\nENGINE = 'django.db.backends.sqlite3'"),
];

/// The first of several files with one path counts. A Dockerfile without `FROM` gets three lines that copy the project.
fn examine<T>(files: Files<'_>, then: impl FnOnce(Application<'_>) -> T) -> Result<T, Unrecognized> {
    let paths: Vec<String> = files.iter().map(|(path, _)| (*path).to_owned()).collect();
    let read = |path: &str| {
        let (_, text) = files.iter().find(|(name, _)| *name == path)?;
        let is_part = path.contains("Dockerfile") && !path.ends_with("ignore") && !text.contains("FROM ");
        Some([if is_part { "FROM base\nWORKDIR /code\nCOPY . .\n" } else { "" }, text].concat())
    };
    let host = Host { ask: &|_| None, outward_links: &["link".to_owned(), "web/link".to_owned()] };
    Application::examine(Folder { name: "My Folder", paths: &paths, read: &read }, host).map(then)
}

fn adopt(files: Files<'_>) -> Adoption {
    examine(files, |found| found.adoption()).unwrap().unwrap()
}

#[test]
fn the_name_entry_and_needs_are_found() {
    let stores = "package main\nimport \"gorm.io/driver/sqlite\"\nfunc main() {\nos.MkdirAll(\"./files/a\", 0)\n\
        t.ParseGlob(\"views/*\")\nhttp.Dir(\"absent\")\n}";
    let package = r#"{"name": "@a/b", "scripts": {"dev": "tsx watch api.ts"}}"#;
    let api = "import {Hono} from 'hono'\nimport pg from 'pg'\nuse(env.DATABASE_URL, env.PORT || 4000)";
    for (files, expected) in [
        (&[GO_MOD, ("main.go", GO_SERVER)][..], "shop, Go, net/http, ., 3000 (main.go:3)"),
        (
            &[
                ("Cargo.toml", "name = \"shop\""),
                ("src/main.rs", "fn main() {}"),
                ("src/bin/b.rs", "axum::serve(tokio::net::TcpListener::bind(\"0.0.0.0:81\"))"),
                (".env", ""),
            ],
            "shop, Rust, axum, src/bin/b.rs, 81 (src/bin/b.rs:1), .env is not packed: put those that it needs into the \
             Secret `shop-env`",
        ),
        (
            &[GO_MOD, ("package.json", "{}"), ("cmd/a/a.go", "func main() {}"), ("cmd/b/b.go", GO_SERVER)],
            "shop, Go, net/http, ./cmd/b, 3000 (cmd/b/b.go:3)",
        ),
        (
            &[GO_MOD, ("a.go", stores), ("views/a.html", "")],
            "shop, Go, none found, so there is no Service, ., views/**/*, /data (a.go:2), /files (a.go:4)",
        ),
        (
            &[("Pipfile", ""), FLASK, ("Dockerfile", "expose 99999\rEXPOSE 81")],
            "my-folder, Python, Dockerfile, flask, app:app, 81 (Dockerfile:5)",
        ),
        (
            &[
                ("pyproject.toml", "[project]\nname = 'My_Blog'"),
                ("src/b/__init__.py", "import flask\ndef create_app():"),
            ],
            "my-blog, Python, flask, b:create_app(), 8080 (the default)",
        ),
        (
            DJANGO,
            "my-folder, Python, django, shop.wsgi:application, 8000 (Procfile:1), /app/data (shop/settings.py:2), \
             PostgreSQL, from DATABASE_URL (requirements.txt:2), python manage.py migrate (manage.py:1)",
        ),
        (
            &[("package.json", package), ("src/main.ts", ""), ("api.ts", api), ("src/migrate.ts", "")],
            "a-b, JavaScript, hono, api.ts, 4000 (api.ts:3), PostgreSQL, from DATABASE_URL (api.ts:3), node \
             src/migrate.ts (src/migrate.ts)",
        ),
    ] {
        let facts: Vec<String> = adopt(files).facts.into_iter().map(|(_, value)| value).collect();
        assert_eq!(facts.join(", "), expected);
    }
}

#[test]
fn a_program_that_listens_runs_on_node() {
    let (listens, found) = ("app.listen(port)", "a program that listens");
    let uploads = "require('express')\nmulter({ dest: path.join(__dirname, '..', 'up') })\nfs.mkdirSync('src')";
    let hono = "import { Hono } from 'hono'\nimport { serve } from '@hono/node-server'";
    for (package, files, framework, entry, volumes) in [
        (
            r#"{"scripts": {"start": "yarn a", "a": "node dist/b"}}"#,
            &[("src/b.ts", listens)][..],
            found,
            "npm start",
            "",
        ),
        (
            r#"{"scripts": {"start": "pm2 start a.json"}}"#,
            &[("src/index.js", uploads)],
            "express",
            "npm start",
            "/app/up",
        ),
        (r#"{"scripts": {"start:prod": "node a"}}"#, &[("a.js", listens)], found, "npm run start:prod", ""),
        (r#"{"bin": {"a": "lib/bin.js"}}"#, &[("src/bin.ts", listens)], found, "node lib/bin.js", ""),
        ("{}", &[(SETTINGS, "app.entry = 'node a/dist/b'"), ("a/src/b.ts", listens)], found, "node a/dist/b", ""),
        (r#"{"main": "absent.js"}"#, &[("src/index.ts", hono)], "hono", "node src/index.ts", ""),
        ("{}", &[("Dockerfile", r#"CMD ["node","a.js", "-v" ]"#), ("a.js", listens)], found, "node a.js -v", ""),
        ("{}", &[("Dockerfile", "ENTRYPOINT [\"node\"]\nCMD [\"a.js\"]"), ("a.js", listens)], found, "node a.js", ""),
        (r#"{"scripts": {"start": "bun src/index.ts"}}"#, &[HONO], "hono", "src/index.ts", ""),
    ] {
        let Adoption { facts, manifests, .. } = adopt(&[&[("package.json", package)], files].concat());
        let fact = |name: &str| -> String {
            facts.iter().filter(|it| it.0 == name).filter_map(|it| it.1.split(" (").next()).collect()
        };
        assert_eq!(["server", "entry", "volume"].map(fact), [framework, entry, volumes], "{package}");
        assert_eq!(fact("language"), dhow_languages::Language::of_entry(entry).0.name);
        assert_eq!(manifests[1].path, "k8s/service.yaml");
    }
}

#[test]
fn asgi_applications_and_python_scripts_run_as_commands() {
    let (api, address) = ("from fastapi import FastAPI\napp = FastAPI()", "--host 0.0.0.0 --port $PORT");
    let (factory, guard) = ("import fastapi\ndef create_app():\n  fastapi.FastAPI()", "if __name__ == '__main__':");
    let docker = |line| ("Dockerfile", line);
    for (files, entry, port) in [
        (&[("app/main.py", api)][..], format!("uvicorn app.main:app {address}"), Some("8080")),
        (&[("app.py", factory)], format!("uvicorn app:create_app --factory {address}"), Some("8080")),
        (
            &[docker(r#"CMD ["uvicorn", "a.b.c.d:app", "--port", "81"]"#), ("a/b/c/d.py", api)],
            format!("uvicorn a.b.c.d:app {address}"),
            Some("81"),
        ),
        (
            &[
                docker("CMD uvicorn --reload a:app --workers 4 \\\n  --root-path=/v1 --proxy-headers > log"),
                ("a.py", api),
            ],
            format!("uvicorn a:app --root-path=/v1 --proxy-headers {address}"),
            Some("8080"),
        ),
        (
            &[docker(r#"CMD ["sh", "-c", "setup && uvicorn --factory a:make --loop uvloop; wait"]"#), ("a.py", api)],
            format!("uvicorn --factory a:make {address}"),
            Some("8080"),
        ),
        (
            &[docker("ENTRYPOINT [\"python\", \"b.py\"]\nCMD [\"-n\", \"a b\"]"), ("main.py", ""), ("b.py", "")],
            "python b.py -n 'a b'".to_owned(),
            None,
        ),
        (
            &[docker("ENTRYPOINT [\"tini\", \"--\"]\nCMD [\"python\", \"b.py\"]"), ("main.py", ""), ("b.py", "")],
            "python b.py".to_owned(),
            None,
        ),
        (
            &[("Procfile", "release: python a.py\nworker: python b.py -v"), ("a.py", ""), ("b.py", "")],
            "python b.py -v".to_owned(),
            None,
        ),
        (&[("app.py", api), ("b.py", "start_http_server(9000)")], format!("uvicorn app:app {address}"), Some("8080")),
        (
            &[docker("CMD poetry run python /code/b.py -v > log"), ("main.py", ""), ("b.py", "")],
            "python b.py -v".to_owned(),
            None,
        ),
        (&[(SETTINGS, "app.entry = 'uvicorn a:app'"), ("a.py", api)], "uvicorn a:app".to_owned(), Some("8080")),
        (&[(SETTINGS, "app.entry = 'a:app'"), ("a.py", api)], "a:app".to_owned(), Some("8080")),
        (&[("setup.py", guard), ("a.py", ""), ("b-c.py", guard)], "python b-c.py".to_owned(), None),
        (&[("a/__main__.py", "start_http_server(9000)")], "python -m a".to_owned(), Some("9000")),
        (
            &[docker(r#"CMD ["python3", "-u", "./b.py", "-v", "1,2"]"#), ("main.py", ""), ("b.py", "")],
            "python b.py -v 1,2".to_owned(),
            None,
        ),
        (&[FLASK, ("main.py", "import starlette\nstart_http_server(9000)")], "app:app".to_owned(), Some("8080")),
    ] {
        let Adoption { facts, manifests, .. } = adopt(&[files, &[("requirements.txt", "")]].concat());
        let fact = |name: &str| facts.iter().find(|it| it.0 == name).and_then(|it| it.1.split(" (").next());
        assert_eq!((fact("entry"), fact("port")), (Some(entry.as_str()), port), "{files:?}");
        assert_eq!(manifests[0].text.contains("http-reuse"), !entry.contains(' '), "{entry}");
    }
}

#[test]
fn the_job_has_the_variables_and_the_claim_of_the_deployment() {
    let read = |file: &File| crate::yaml::read(&file.text).unwrap().remove(0);
    let objects: Vec<_> = adopt(DJANGO).manifests.iter().map(read).collect();
    let kinds: Vec<_> = objects.iter().map(|object| object["kind"].as_str().unwrap()).collect();
    assert_eq!(kinds, ["Deployment", "Service", "PersistentVolumeClaim", "Job"]);
    let [server, job] = [0, 3].map(|index| &objects[index]["spec"]["template"]["spec"]);
    assert_eq!([server, job].map(|pod| pod["enableServiceLinks"].as_bool()), [Some(false); 2]);
    assert_eq!(server["containers"][0]["ports"][0]["containerPort"], 8000);
    assert_eq!(job["containers"][0]["command"], json!(["python", "manage.py", "migrate"]));
    for at in ["/volumes/0", "/containers/0/volumeMounts/0", "/containers/0/env/1/valueFrom", "/containers/0/image"] {
        assert!(server.pointer(at).is_some() && server.pointer(at) == job.pointer(at), "{at}");
    }
    let worker = adopt(&[GO_MOD, ("main.go", "func main() {}")]).manifests;
    assert!(worker.len() == 1 && read(&worker[0])["spec"]["template"]["spec"]["containers"][0]["ports"].is_null());
}

/// Adopts a server with further source text, in `main.go` or in `shop/settings.py`.
fn with_source<T>(language: Language, text: &str, then: impl FnOnce(Files<'_>) -> T) -> T {
    let go = format!("{GO_SERVER}{text}");
    let own = match language {
        Language::Go => vec![GO_MOD, ("main.go", go.as_str())],
        _ => vec![("requirements.txt", "flask"), FLASK, ("shop/settings.py", text)],
    };
    then(&[&own[..], &[("static/a.css", ""), ("config.json", "")]].concat())
}

#[test]
fn databases_and_each_created_folder_have_their_own_mount() {
    use self::Language::{Go, Python};
    let media = "BASE_DIR = Path(__file__).resolve().parent.parent\nMEDIA_ROOT = BASE_DIR / 'media'";
    for (language, text, expected) in [
        (Go, "import \"gorm.io/driver/sqlite\"", Some("/data")),
        (Go, "os.MkdirAll(\"uploads\", 0)\nimport \"gorm.io/driver/sqlite\"", Some("/data /uploads")),
        (Go, "os.Mkdir(\"logs\", 0)\nos.MkdirAll(\"./data/a\", 0)\nos.Mkdir(\"data\", 1)", Some("/data /logs")),
        (Go, "os.Mkdir(\"/a/b/c\", 0)\nos.Mkdir(\"/a/b-c\", 0)\nos.Mkdir(\"/a/b\", 0)", Some("/a/b /a/b-c")),
        (Go, "os.MkdirAll(filepath.Join(\"static\", \"up\", id), 0)", Some("/static/up")),
        (Go, "const dir = \"tmpl\"\nos.MkdirAll(dir, 0)", Some("/tmpl")),
        (Go, "os.Mkdir(\"/a/b\"+id, 0)\nos.Mkdir(fmt.Sprintf(\"c/%d\", id), 0)", Some("/a /c")),
        (Go, "os.Mkdir(\"tmp/a\", 0)\nos.Mkdir(\"../a\", 0)\nos.Mkdir(\"/\", 0)\nos.Mkdir(\"a\"+id, 0)", None),
        (Go, "dir := \"a\"\ndir = other\nos.Mkdir(dir, 0)", None),
        (Python, "os.makedirs('uploads', exist_ok=True)\nos.mkdir(\"/srv/a\")", Some("/app/uploads /srv/a")),
        (Python, "Path('a').mkdir()\nB = Path('static') / 'b'\nB.mkdir()", Some("/app/a /app/static/b")),
        (Python, "os.makedirs(f'a/{id}')\napp.config['UPLOAD_FOLDER'] = './b'", Some("/app/a /app/b")),
        (Python, media, Some("/app/media")),
        (Go, "os.Create(filepath.Join(\"up\", name))\nos.WriteFile(\"a/b\", c, 0)", Some("/a /up")),
        (Go, "os.Create(\"a\")\nos.Create(\"/dev/null\")\nos.Create(\"static/a.css\")", None),
        (Python, "import os, sqlite3", Some("/app/data")),
        (Python, "f.save(os.path.join('up', name))\nopen('tmp/a', 'w')", Some("/app/tmp /app/up")),
        (Python, "os.makedirs('/app')\nos.makedirs(os.path.join(here, 'a'))", None),
    ] {
        let manifests = with_source(language, text, adopt).manifests;
        let deployment = crate::yaml::read(&manifests[0].text).unwrap().remove(0);
        let container = &deployment["spec"]["template"]["spec"]["containers"][0];
        let mount = |path| json!({"name": "claim", "mountPath": path, "subPath": format!("files{path}")});
        let mounts = expected.map(|paths| paths.split_whitespace().map(mount).collect::<Vec<_>>());
        assert_eq!(container["volumeMounts"], json!(mounts), "{text}");
        assert_eq!(manifests.iter().any(|file| file.path == "k8s/claim.yaml"), expected.is_some(), "{text}");
        assert_eq!(container["workingDir"], json!((language == Go).then_some("/")));
    }
}

#[test]
fn a_database_is_in_a_claim_after_at_most_one_named_change() {
    use self::Language::{Go, Python};
    let go =
        |source: &str| format!("import _ \"modernc.org/sqlite\"\nconst name = {source}\nsql.Open(\"sqlite\", name)");
    let django = "BASE_DIR = Path(__file__).resolve().parent.parent\n'ENGINE': 'django.db.backends.sqlite3',\n\
        'NAME': BASE_DIR / 'a.db',\n'NAME': 'django.contrib.auth.password_validation.MinimumLengthValidator',";
    let beside = "here = os.path.dirname(__file__)\nURL = 'sqlite:///' + os.path.join(here, 'a.db')";
    for (language, text, mount, place) in [
        (Python, django, "/app/data", "shop/settings.py:3"),
        (Python, beside, "/app/shop/data", "shop/settings.py:2"),
        (Python, "create_engine('sqlite:///./a.db')", "/app/data", "shop/settings.py:1"),
        (Python, "sqlite3.connect('/a.db')", "/data", "shop/settings.py:1"),
        (Python, "create_engine('sqlite:////srv/a.db')", "/srv", ""),
        (Python, "import flask_sqlalchemy\nURI = 'sqlite:///a.db'", "/app/instance", ""),
        (Python, "URL = os.getenv('A', 'sqlite:///a.db')", "/app/data", "shop/settings.py:1"),
        (Python, "sqlite3.connect(':memory:')\nsqlite3.connect('/tmp/a.db')", "", ""),
        (Python, "sqlite3.connect(':memory:' if a else b)", "/app/data", "shop/settings.py:1"),
        (Go, &go("\"file:a.db?_fk=1\""), "/data", "main.go:5"),
        (Go, &go("\"static/a.db\"\nhttp.Dir(\"static\")"), "/static/data", "main.go:5"),
        (Go, &go("\"./db/a.db\"\nos.Stat(name)"), "/db", ""),
        (Go, &go("\"file:a?mode=memory\""), "", ""),
        (Go, &go("env(\"DB\", \"/var/shop/a.db\")"), "/var/shop", "main.go:6"),
    ] {
        let Adoption { facts, changes, .. } = with_source(language, text, adopt);
        let mounts = facts.iter().filter(|(label, _)| *label == "volume").filter_map(|(_, it)| it.split(' ').next());
        assert_eq!(mounts.collect::<String>(), mount, "{text}");
        assert_eq!(changes.iter().filter_map(|it| it.split(": ").next()).collect::<String>(), place, "{text}");
        if changes.concat().ends_with("Change `a.db` to `data/a.db`") {
            assert!(with_source(language, &text.replace("a.db", "data/a.db"), adopt).changes.is_empty(), "{text}");
        } else {
            assert!(changes.iter().all(|it| it.contains("is computed")), "{changes:?}");
        }
    }
}

#[test]
fn the_files_that_a_program_reads_are_included() {
    use self::Language::{Go, Python};
    let more = [
        "web/a",
        "web/a.js",
        "web/.env",
        "shop/a.json",
        "mixed/a",
        "mixed/tls.key",
        "mixed/a.db",
        ".env",
        "secrets.json",
    ];
    let base = "BASE_DIR = Path(__file__).resolve().parent.parent\n(BASE_DIR/'web'/'a').read_text()";
    let rows = [
        (Go, "os.ReadDir(\"web\")", "web/**/*"),
        (Go, "const file = \"config.json\"\nos.ReadFile(file)", "config.json"),
        (Go, "os.Open(\"web/a\")\nfilepath.Glob(\"./web/*\")", "web/**/*"),
        (Go, "t.ParseFiles(\"web/a\", \"static/a.css\")", "static/a.css web/a"),
        (Go, "t.ParseFiles(\"web/a\", page)", "web/a"),
        (Go, "a := flag.String(\"static\", \"./web\", \"\")\nhttp.Dir(*a)", "web/**/*"),
        (Go, "flag.StringVar(&b.Root, \"a\", \"web\",\nos.OpenRoot(Root)", "web/**/*"),
        (Go, "File = \"web/a\"\nzip.OpenReader(path)", "web/a"),
        (Go, "File = \"web/a\"", ""),
        (Go, "http.Dir(\".\")", ""),
        (Go, "http.Dir(\"mixed\")", "mixed/a"),
        (Go, "os.Open(\".env\")\nos.Open(\"secrets.json\")\nos.Open(\"mixed/a.db\")", ""),
        (Go, "http.Dir(\"web\")\nos.Open(\"web/.env\")", "web/**/*"),
        (Python, base, "web/a"),
        (Python, "(Path(__file__).parent / 'a.json').read_text()", "shop/a.json"),
        (Python, "open(os.path.join(os.path.dirname(__file__), 'a.json'))", "shop/a.json"),
        (Python, "json.loads(Path('config.json').read_text())", "config.json"),
        (Python, "os.listdir('web')\nopen('static/a.css')", "web/**/*"),
        (Python, "for a in Path('web').iterdir():\n  a.read_text()", "web/**/*"),
        (Go, "dir = \"./mixed\"\nfile = \"config.json\"\nos.Open(a)", ""),
        (Python, "open(name)", ""),
    ];
    let wrong = rows.map(|(language, text, expected)| {
        with_source(language, text, |files| {
            let files = [files, &more.map(|path| (path, ""))].concat();
            let facts = adopt(&files).facts.into_iter().filter(|(label, _)| *label == "include");
            let include = facts.map(|(_, it)| it).collect::<Vec<_>>().join(" ");
            (include != expected).then(|| format!("{text}: {include}"))
        })
    });
    assert_eq!(wrong.into_iter().flatten().collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn go_includes_nothing_that_a_volume_hides() {
    for (created, expected) in [("static", ""), ("static/a/up", "static/a/b/**/* static/a.css")] {
        let text = format!("http.Dir(\"static\")\nos.MkdirAll(\"{created}\", 0)");
        let more = [("static/a/b/c", ""), ("static/a/b/d", ""), ("static/a/up/e", ""), ("static/.env", "")];
        let facts = with_source(Language::Go, &text, |files| adopt(&[&more, files].concat())).facts;
        let include: Vec<_> = facts.into_iter().filter(|(label, _)| *label == "include").map(|(_, it)| it).collect();
        assert_eq!(include.join(" "), expected);
    }
}

#[test]
fn django_has_a_migration_if_it_has_a_database() {
    for (settings, expected) in [("'ENGINE': 'django.db.backends.postgresql'", true), ("DATABASES = {}", false)] {
        let manifests = adopt(&[&[("shop/settings.py", settings)], DJANGO].concat()).manifests;
        assert_eq!(manifests.iter().any(|file| file.path == "k8s/migrate.yaml"), expected, "{settings}");
    }
}

#[test]
fn other_projects_are_left_alone() {
    for (files, expected) in [
        (&[("README.md", "")][..], Unrecognized::Nothing),
        (&[("package.json", "{}"), ("Gemfile", "")], Unrecognized::OtherLanguage("Ruby")),
        (&[("Cargo.toml", ""), ("src/main.rs", "")], Unrecognized::OwnBuild),
        (&[("Cargo.toml", "wstd = '1'\ntokio = '1'"), ("src/main.rs", "axum::Router")], Unrecognized::OwnBuild),
        (&[GO_MOD, ("main.go", GO_SERVER), (SETTINGS, "")], Unrecognized::OwnBuild),
        (&[GO_MOD, ("main.go", GO_SERVER), ("internal/wasmhttp/doc.go", "")], Unrecognized::OwnBuild),
        (&[("package.json", r#"{"scripts": {"build": "jco"}}"#), HONO], Unrecognized::OwnBuild),
        (&[("pyproject.toml", ""), FLASK, ("wit/world.wit", "")], Unrecognized::OwnBuild),
    ] {
        assert_eq!(examine(files, |_| ()), Err(expected));
    }
}

#[test]
fn a_rust_server_without_tokio_gets_manifests_and_no_adapter() {
    let (cargo, server) = (("Cargo.toml", "name = \"shop\""), "let listener = TcpListener::bind(\"0.0.0.0:81\");");
    let files = [cargo, ("src/main.rs", server)];
    let adoption = adopt(&files);
    assert_eq!(adoption.settings.text, "name = \"shop\"\n");
    assert!(adoption.manifests[0].text.contains("readinessProbe") && adoption.manifests[0].text.contains("81"));
    assert_eq!(examine(&files, |found| found.needs_adapter()), Ok(false));
    // Only `[app]` packs files.
    let reading = format!("{server}\nfs::read(\"page.html\")");
    let settings = adopt(&[cargo, ("src/main.rs", &reading), ("page.html", "")]).settings.text;
    assert!(settings.contains("[app]\nentry = \"src/main.rs\"\ninclude = [\"page.html\"]"), "{settings}");
    assert_eq!(examine(&[cargo, ("src/bin/b.rs", server)], |_| ()), Err(Unrecognized::OwnBuild));
}

#[test]
fn only_the_files_of_the_program_count() {
    let main = "package main\nimport (\n\tx \"example.com/shop/v2/x\"\n)\nfunc main() {}";
    let go = [GO_MOD, ("main.go", main)];
    let scripts = [("package.json", "{}"), HONO, ("src/a.ts", "export * from '../lib/b'\n} from \"@/c\";")];
    for (files, path, first_line, counts) in [
        (&go[..], "x/a_linux.go", "", true),
        (&go, "x/a.go", "//go:build !(linux || (a && b)) && go1.20", true),
        (&go, "x/a.go", "//go:build !wasm && windows || ignore", false),
        (&go, "x/a_test.go", "", false),
        (&go, "x/a_windows_amd64.go", "", false),
        (&go, "tool/a.go", "", false),
        (&scripts, "lib/b/index.js", "", true),
        (&scripts, "src/c.ts", "", true),
        (&scripts, "src/d.ts", "", false),
        (&[("Pipfile", ""), FLASK], "tests/a.py", "", false),
    ] {
        let text = format!("{first_line}\nos.Mkdir(\"a\", 0)\nuse('better-sqlite3')");
        let facts = adopt(&[files, &[(path, &text)]].concat()).facts;
        assert_eq!(facts.iter().any(|(label, _)| *label == "volume"), counts, "{path}: {first_line}");
    }
}
