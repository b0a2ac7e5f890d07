use super::verdict::Level::{self, Change, Fails, Unchecked};
use super::*;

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

/// The first of several files with one path counts.
fn examine<T>(files: Files<'_>, then: impl FnOnce(Application<'_>) -> T) -> Result<T, Unrecognized> {
    let paths: Vec<String> = files.iter().map(|(path, _)| (*path).to_owned()).collect();
    let read = |path: &str| files.iter().find(|(name, _)| *name == path).map(|(_, text)| (*text).to_owned());
    Application::examine(Folder { name: "My Folder", paths: &paths, read: &read }).map(then)
}

fn adopt(files: Files<'_>) -> Adoption {
    examine(files, |found| found.adoption()).unwrap().unwrap()
}

/// Checks the findings after `dhow init`.
#[track_caller]
fn check(files: Files<'_>, verdict: Level, says: &str) {
    assert_eq!(mismatch(files, verdict, says), None);
}

fn mismatch(files: Files<'_>, verdict: Level, says: &str) -> Option<String> {
    let Adoption { settings, manifests, .. } = adopt(files);
    let written: Vec<_> = manifests.iter().chain([&settings]).map(|file| (file.path, file.text.as_str())).collect();
    let findings = examine(&[files, &written].concat(), |found| found.findings()).unwrap();
    let heaviest = findings.last().map_or(Level::Ok, |(level, _)| *level);
    let is_said = says.is_empty() || findings.iter().any(|(level, text)| *level == verdict && text.contains(says));
    (heaviest != verdict || !is_said).then(|| format!("{files:?}: {findings:?}"))
}

#[test]
fn the_name_entry_and_needs_are_found() {
    let stores = "package main\nimport \"gorm.io/driver/sqlite\"\nfunc main() {\nos.MkdirAll(\"./files/a\", 0)\n\
        t.ParseGlob(\"views/*\")\nhttp.Dir(\"absent\")\n}";
    let package = r#"{"name": "@a/b", "scripts": {"dev": "tsx watch api.ts"}}"#;
    let api = "import {Hono} from 'hono'\nimport pg from 'pg'\nuse(env.DATABASE_URL, env.PORT || 4000)";
    for (files, expected) in [
        (&[GO_MOD, ("main.go", GO_SERVER), ("Dockerfile", "EXPOSE 80")][..], "shop, Go, net/http, ., 3000 (main.go:3)"),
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
            "my-folder, Python, flask, app:app, 81 (Dockerfile:2)",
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
fn the_job_has_the_variables_and_the_claim_of_the_deployment() {
    let read = |file: &File| crate::yaml::read(&file.text).unwrap().remove(0);
    let objects: Vec<_> = adopt(DJANGO).manifests.iter().map(read).collect();
    let kinds: Vec<_> = objects.iter().map(|object| object["kind"].as_str().unwrap()).collect();
    assert_eq!(kinds, ["Deployment", "Service", "PersistentVolumeClaim", "Job"]);
    let [server, job] = [0, 3].map(|index| &objects[index]["spec"]["template"]["spec"]);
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
fn files_and_addresses_that_would_fail_are_reported() {
    use self::Language::{Go, Python};
    for (language, text, verdict, says) in [
        (Go, "os.ReadFile(\"./config.json\")\nos.Open(\"/tmp/a\")", Level::Ok, ""),
        (Go, "os.Open(\"absent\")", Unchecked, "`absent` is not in the image"),
        (Go, "os.ReadFile(\"/etc/a\")", Unchecked, "`/etc/a` is not in the image"),
        (Go, "os.Mkdir(\"a\", 0)\nos.ReadDir(\"a\")\nos.Open(\"a/\" + b)", Level::Ok, ""),
        (Go, "os.Open(a)\nos.Open(b)\nos.Open(c)\nos.Open(d)", Unchecked, "main.go:5, main.go:6 and 1 more: the"),
        (Go, "user.Current()", Unchecked, "`HOME`"),
        (Go, "os.UserHomeDir()", Unchecked, "`HOME`"),
        (Go, "os.Pipe()", Unchecked, "`os.Pipe`"),
        (Python, "Path.home()", Unchecked, "`HOME`"),
        (Python, "os.pipe()", Unchecked, "`os.pipe`"),
        (Go, "s := &http.Server{Addr: \"localhost:8000\"}", Unchecked, "only its own Pod"),
        (Go, "s := &http.Server{\n\tAddr:  \"127.0.0.1:8000\",\n}", Unchecked, "only its own Pod"),
        (Python, "open('config.json')", Level::Ok, ""),
        (Python, "'HOST': 'localhost',", Unchecked, "the Pod itself"),
    ] {
        with_source(language, text, |files| check(files, verdict, says));
    }
    for (language, text, settings) in
        [(Go, "os.Open(\"config.json\")", "[app]"), (Python, "open('config.json')", "app.entry = 'app:app'")]
    {
        let check = |files: Files<'_>| check(&[files, &[(SETTINGS, settings)]].concat(), Unchecked, "not in the image");
        with_source(language, text, check);
    }
    for server in ["http.Server{Addr: \"localhost:8000\"}", "http.Server{\nAddr: \"localhost:8000\",\n}"] {
        let facts = adopt(&[GO_MOD, ("main.go", &format!("func main() {{\n{server}"))]).facts;
        assert!(facts.iter().any(|(label, value)| *label == "port" && value.starts_with("8000")), "{facts:?}");
    }
}

#[test]
fn a_program_runs_only_if_its_writes_are_known_to_last() {
    use self::Language::{Go, Python};
    let (lost, computed) = ("is in no claim", "is computed");
    let upload = "app.config['UPLOAD_FOLDER'] = 'a'\nb = os.path.join(app.config['UPLOAD_FOLDER'], c)\nf.save(b)";
    let media = "BASE_DIR = Path(__file__).resolve().parent.parent\nMEDIA_ROOT = BASE_DIR / 'a'\nmodels.FileField()";
    let rows = [
        (Go, "os.Create(\"a.log\")", Unchecked, "main.go:4: `/a.log` is in no claim"),
        (Go, "os.Create(\"config.json\")", Unchecked, "a file of the project"),
        (Go, "os.Create(\"a/b\")\nos.WriteFile(\"/tmp/a\", b, 0)\nos.CreateTemp(\"\", \"a\")", Level::Ok, ""),
        (Go, "os.OpenFile(\"config.json\", os.O_RDONLY, 0)\nos.Stat(a)", Level::Ok, ""),
        (Go, "r, _ := os.OpenRoot(\".\")\nr.WriteFile(\"a\", b, 0)", Unchecked, "`os.Root`"),
        (Go, "var a = \"b\"\nflag.StringVar(&a, \"a\", \"/c\", \"\")\nos.Create(a + \"/d\")", Unchecked, computed),
        (Python, "tempfile.NamedTemporaryFile(dir='.')", Unchecked, computed),
        (Python, "tempfile.NamedTemporaryFile()\nf.write('a')", Level::Ok, ""),
        (Python, "E.ElementTree(a).write('s.xml')", Unchecked, lost),
        (Go, "os.MkdirAll(config.Dir, 0)", Unchecked, computed),
        (Go, "os.OpenFile(\na, flags, 0)", Unchecked, computed),
        (Go, "os.Rename(f(a, \"b/c\"), \"d\")", Unchecked, "`/d` is in no claim"),
        (Go, "c.SaveUploadedFile(file, name)", Unchecked, computed),
        (Go, "a := \"b/c\"\nfunc save(a string) {\nos.Create(a)", Unchecked, computed),
        (Go, "os.Create(filepath.Join(\"a\", b, \"..\"))", Unchecked, computed),
        (Go, "http.Dir(\"static\")\nos.Create(\"static/\" + a)", Unchecked, "`/static` hides"),
        (Go, "http.Dir(\"static\")\nos.Create(\"static/up/\" + a)", Level::Ok, ""),
        (Go, "os.Mkdir(\"a\", 0)\nos.RemoveAll(\"a\")", Change, "cannot be removed"),
        (Python, upload, Level::Ok, ""),
        (Python, media, Level::Ok, ""),
        (Python, "a.save()\nb.save(commit=False)\nsuper().save(*args)\nopen('config.json', 'rb')", Level::Ok, ""),
        (Python, "open('a.txt', 'w')", Unchecked, "`/app/a.txt` is in no claim"),
        (Python, "logging.FileHandler('a.log')", Unchecked, lost),
        (Python, "shutil.copy('a/b', 'c')", Unchecked, lost),
        (Python, "open('static/a.css', mode='a')", Unchecked, "a file of the project"),
        (Python, "with open(name, 'wb') as f:", Unchecked, computed),
        (Python, "with name.open('w') as f:", Unchecked, computed),
        (Python, "(a / b).write_text(c)", Unchecked, computed),
        (Python, "open(name, how)", Unchecked, computed),
        (Python, "open(os.path.join('static', 'a.css'))\nopen(os.path.join('static', b), encoding=c)", Level::Ok, ""),
        (Python, "f.save(name)", Unchecked, computed),
        (Python, "MEDIA_ROOT = env('A')", Unchecked, computed),
        (Python, "a = models.FileField()", Unchecked, "`MEDIA_ROOT`"),
        (Python, "os.mkdir('a')\nshutil.rmtree('a')", Change, "cannot be removed"),
        (Python, "os.mkdir('a')\nshutil.rmtree(os.path.join('a', b))", Level::Ok, ""),
    ];
    let wrong = rows.map(|(language, text, level, says)| with_source(language, text, |it| mismatch(it, level, says)));
    assert_eq!(wrong.into_iter().flatten().collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn a_database_is_in_a_claim_after_at_most_one_named_change() {
    use self::Language::{Go, Python};
    let go =
        |source: &str| format!("import _ \"modernc.org/sqlite\"\nconst name = {source}\nsql.Open(\"sqlite\", name)");
    let django = "BASE_DIR = Path(__file__).resolve().parent.parent\n'ENGINE': 'django.db.backends.sqlite3',\n\
        'NAME': BASE_DIR / 'a.db',\n'NAME': 'django.contrib.auth.password_validation.MinimumLengthValidator',";
    let beside = "here = os.path.dirname(__file__)\nURL = 'sqlite:///' + os.path.join(here, 'a.db')";
    for (language, text, mount, verdict, place) in [
        (Python, django, "/app/data", Change, "shop/settings.py:3"),
        (Python, beside, "/app/shop/data", Change, "shop/settings.py:2"),
        (Python, "create_engine('sqlite:///./a.db')", "/app/data", Change, "shop/settings.py:1"),
        (Python, "sqlite3.connect('/a.db')", "/data", Change, "shop/settings.py:1"),
        (Python, "create_engine('sqlite:////srv/a.db')", "/srv", Level::Ok, ""),
        (Python, "import flask_sqlalchemy\nURI = 'sqlite:///a.db'", "/app/instance", Level::Ok, ""),
        (Python, "URL = os.getenv('A', 'sqlite:///a.db')", "/app/data", Unchecked, "shop/settings.py:1"),
        (Python, "sqlite3.connect(':memory:')\nsqlite3.connect('/tmp/a.db')", "", Level::Ok, ""),
        (Python, "sqlite3.connect(':memory:' if a else b)", "/app/data", Unchecked, "shop/settings.py:1"),
        (Go, &go("\"file:a.db?_fk=1\""), "/data", Change, "main.go:5"),
        (Go, &go("\"static/a.db\"\nhttp.Dir(\"static\")"), "/static/data", Change, "main.go:5"),
        (Go, &go("\"./db/a.db\"\nos.Stat(name)"), "/db", Level::Ok, ""),
        (Go, &go("\"file:a?mode=memory\""), "", Level::Ok, ""),
        (Go, &go("env(\"DB\", \"/var/shop/a.db\")"), "/var/shop", Unchecked, "main.go:6"),
    ] {
        let Adoption { facts, changes, manifests, .. } = with_source(language, text, adopt);
        let mounts = facts.iter().filter(|(label, _)| *label == "volume").filter_map(|(_, it)| it.split(' ').next());
        assert_eq!(mounts.collect::<String>(), mount, "{text}");
        assert_eq!(changes.iter().filter_map(|it| it.split(": ").next()).collect::<String>(), place, "{text}");
        with_source(language, text, |files| check(files, verdict, &changes.concat()));
        if verdict == Change {
            assert!(changes[0].ends_with("Change `a.db` to `data/a.db`"), "{changes:?}");
            let (changed, written) = (text.replace("a.db", "data/a.db"), (manifests[0].path, &*manifests[0].text));
            with_source(language, &changed, |files| check(&[files, &[written]].concat(), Level::Ok, ""));
        }
    }
    for (path, verdict) in [("a.db", Change), ("data/a.db", Level::Ok)] {
        let text = format!("import Database from 'better-sqlite3'\nnew Database('{path}', {{}});");
        check(&[("package.json", "{}"), HONO, ("src/a.ts", &text)], verdict, "");
    }
}

#[test]
fn a_program_runs_only_if_the_files_that_it_reads_are_included() {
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
        (Go, "os.ReadDir(\"web\")", "web/**/*", Level::Ok),
        (Go, "const file = \"config.json\"\nos.ReadFile(file)", "config.json", Level::Ok),
        (Go, "os.Open(\"web/a\")\nfilepath.Glob(\"./web/*\")", "web/**/*", Level::Ok),
        (Go, "t.ParseFiles(\"web/a\", \"static/a.css\")", "static/a.css web/a", Level::Ok),
        (Go, "t.ParseFiles(\"web/a\", page)", "web/a", Unchecked),
        (Go, "a := flag.String(\"static\", \"./web\", \"\")\nhttp.Dir(*a)", "web/**/*", Unchecked),
        (Go, "flag.StringVar(&b.Root, \"a\", \"web\",\nos.OpenRoot(Root)", "web/**/*", Unchecked),
        (Go, "File = \"web/a\"\nzip.OpenReader(path)", "web/a", Unchecked),
        (Go, "File = \"web/a\"", "", Level::Ok),
        (Go, "http.Dir(\".\")", "", Unchecked),
        (Go, "http.Dir(\"mixed\")", "mixed/a", Unchecked),
        (Go, "os.Open(\".env\")\nos.Open(\"secrets.json\")\nos.Open(\"mixed/a.db\")", "", Unchecked),
        (Go, "http.Dir(\"web\")\nos.Open(\"web/.env\")", "web/**/*", Unchecked),
        (Python, base, "web/a", Level::Ok),
        (Python, "(Path(__file__).parent / 'a.json').read_text()", "shop/a.json", Level::Ok),
        (Python, "open(os.path.join(os.path.dirname(__file__), 'a.json'))", "shop/a.json", Level::Ok),
        (Python, "json.loads(Path('config.json').read_text())", "config.json", Level::Ok),
        (Python, "os.listdir('web')\nopen('static/a.css')", "web/**/*", Level::Ok),
        (Python, "for a in Path('web').iterdir():\n  a.read_text()", "web/**/*", Level::Ok),
        (Go, "dir = \"./mixed\"\nfile = \"config.json\"\nos.Open(a)", "", Unchecked),
        (Python, "open(name)", "", Unchecked),
    ];
    let wrong = rows.map(|(language, text, expected, verdict)| {
        with_source(language, text, |files| {
            let files = [files, &more.map(|path| (path, ""))].concat();
            let facts = adopt(&files).facts.into_iter().filter(|(label, _)| *label == "include");
            let include = facts.map(|(_, it)| it).collect::<Vec<_>>().join(" ");
            (include != expected).then(|| format!("{text}: {include}")).or_else(|| mismatch(&files, verdict, ""))
        })
    });
    assert_eq!(wrong.into_iter().flatten().collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn the_templates_read_only_files_that_they_include() {
    for (kind, language) in templates::combinations() {
        let project = templates::project(templates::Request { name: "shop", language, kind }).unwrap();
        let files: Vec<_> = project.files.iter().map(|file| (file.path, file.text.as_str())).collect();
        let findings = examine(&files, |found| found.read_findings(&found.containers()[0])).unwrap_or_default();
        assert!(findings.is_empty(), "{kind} {language:?}: {findings:?}");
    }
}

#[test]
fn the_projects_own_manifests_decide_what_lasts() {
    let (claim, database) = ("persistentVolumeClaim: {claimName: a}", "sqlite3.connect('data/a.db')");
    for (text, name, at, source, verdict) in [
        (database, "default", "/a", "emptyDir: {}", Change),
        (database, "default", "/.claim", claim, Level::Note),
        (database, "other", "/app/data", "emptyDir: {}", Unchecked),
        ("sqlite3.connect('default')", "default", "/a", claim, Level::Ok),
        ("sqlite3.connect('default')", "other", "/a", claim, Change),
        (database, "other", "/a", claim, Change),
        (database, "other", "/app/data/", claim, Level::Ok),
        ("os.mkdir('data')", "default", "/data", claim, Unchecked),
        ("os.mkdir('data')", "other", "/app/data, readOnly: true", claim, Unchecked),
    ] {
        let container = format!("{{image: 'my-folder:1', volumeMounts: [{{name: {name}, mountPath: {at}}}]}}");
        let pod = format!("spec: {{containers: [{container}], volumes: [{{name: {name}, {source}}}]}}");
        with_source(Language::Python, text, |it| check(&[it, &[("k8s/deployment.yaml", &pod)]].concat(), verdict, ""));
    }
    let own = [("package.json", "{}"), HONO, ("src/a.ts", "import 'better-sqlite3'"), ("k8s/deployment.yaml", "")];
    check(&own, Unchecked, "src/a.ts:1: the database's path is computed");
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
    let uploads = "http.Dir(\"up\")\nos.Create(filepath.Join(\"up\", name))";
    with_source(Language::Go, uploads, |files| check(&[files, &[("up/.gitkeep", "")]].concat(), Level::Ok, ""));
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
        (&[GO_MOD, ("main.go", GO_SERVER), (SETTINGS, "")], Unrecognized::OwnBuild),
        (&[GO_MOD, ("main.go", GO_SERVER), ("internal/wasmhttp/doc.go", "")], Unrecognized::OwnBuild),
        (&[("package.json", r#"{"scripts": {"build": "jco"}}"#), HONO], Unrecognized::OwnBuild),
        (&[("pyproject.toml", ""), FLASK, ("wit/world.wit", "")], Unrecognized::OwnBuild),
    ] {
        assert_eq!(examine(files, |_| ()), Err(expected));
    }
}

#[test]
fn only_the_go_files_of_the_program_count() {
    let main = "package main\nimport (\n\t// \"a.b/c\"\n\tx \"example.com/shop/v2/x\"\n\t\"github.com/go-chi/chi/v5/m\"\n)\nfunc main() {}";
    let constrained = |line: &str| format!("//go:build {line}\n\npackage x\nimport \"C\"");
    for (path, text, verdict, says) in [
        ("x/a.go", "import \"C\"", Fails, "x/a.go:1: cgo"),
        ("x/a.go", &constrained("!(linux || (a && b)) && go1.20"), Fails, "cgo"),
        ("x/a.go", &constrained("!wasm && windows || ignore"), Level::Ok, "github.com/go-chi/chi"),
        ("x/a_test.go", "import \"C\"", Level::Ok, ""),
        ("x/a_windows_amd64.go", "import \"C\"", Level::Ok, ""),
        ("tool/a.go", "import \"C\"", Level::Ok, ""),
        ("x/a_linux.go", "", Unchecked, "x/a_linux.go: it is not built"),
        ("x/a.go", "import \"a.b/c\"", Unchecked, "not checked: a.b/c"),
        ("x/a.go", "import \"example.com/shop/v2/generated\"", Unchecked, "not checked: ./generated"),
        ("x/a.go", "syscall.Flock(a)", Unchecked, "`syscall.Flock`"),
        ("x/a.go", "f(syscall.SIGTERM, syscall.Flock)", Unchecked, "`syscall.Flock`"),
        ("x/a.go", "f(syscall.SIGTERM)\n// exec.Command()", Level::Ok, ""),
    ] {
        check(&[GO_MOD, ("main.go", main), ("x/x.go", ""), (path, text)], verdict, says);
    }
}

#[test]
fn only_the_scripts_that_the_entry_imports_count() {
    for (text, verdict, says) in [
        ("import type { A } from 'express';\n// import 'node:fs'", Level::Ok, "libraries: hono"),
        ("import express from \"express\"", Fails, "express: "),
        ("export * from '../lib/b'", Change, "lib/b/index.js:1: the module `fs`"),
        ("} from \"@/c\";", Change, "src/c.ts:1: `Buffer`"),
        ("await import('@a/b/c'); require('d/e')", Unchecked, "not checked: @a/b, d"),
        ("import './absent.js'", Unchecked, "not checked: ./absent.js"),
    ] {
        let others = [("lib/b/index.js", "const fs = require('fs')"), ("src/c.ts", "Buffer.from(a)")];
        check(&[&[("package.json", "{}"), HONO, ("src/a.ts", text)], &others[..]].concat(), verdict, says);
    }
    let (database, script) = (("src/a.ts", "import 'better-sqlite3'"), ("migrate.js", "import 'node:fs'"));
    check(&[("package.json", "{}"), HONO, database, script], Change, "migrate.js:1: the module `node:fs`");
    check(&[("package.json", "{"), HONO, ("src/a.ts", "")], Change, "cannot be read: package.json");
}

#[test]
fn python_is_judged_by_its_dependencies_and_modules() {
    for (requirements, file, verdict, says) in [
        ("Flask==3", ("tests/a.py", "import fcntl"), Level::Ok, "libraries: Flask"),
        ("asgiref==3.9\nDjango==5.2\nsqlparse==0.5\nflask\nMarkupSafe==3", FLASK, Level::Ok, "asgiref"),
        ("flask\nasgiref", FLASK, Unchecked, "not checked: asgiref"),
        ("django", ("a/models.py", "import django\na = models.ImageField()"), Change, "needs Pillow"),
        ("flask\nsurely-unknown", FLASK, Unchecked, "not checked: surely-unknown"),
        ("flask\nNumPy>1", ("a.py", "from numpy.a import b"), Fails, "NumPy: "),
        ("flask\nNumPy>1", FLASK, Change, "does not import it"),
        ("flask\ngunicorn", FLASK, Level::Note, "not used: gunicorn"),
        ("Flask==1.1", FLASK, Unchecked, "requirements.txt:1"),
        ("-r absent.txt", FLASK, Change, "includes `absent.txt`"),
        ("flask", ("a/b.py", "import fcntl"), Change, "a/b.py:1: the module `fcntl`"),
        ("flask", ("a/b.py", "threading.Thread(target=f)"), Unchecked, "threads"),
    ] {
        check(&[("requirements.txt", requirements), FLASK, file], verdict, says);
    }
}

#[test]
fn an_application_without_its_entry_or_settings_needs_a_change() {
    for (settings, says) in [(("a", ""), "run `dhow init`"), ((SETTINGS, "app.entry = 'absent:app'"), "set `entry`")] {
        let findings = examine(&[("requirements.txt", "flask"), FLASK, settings], |found| found.findings()).unwrap();
        assert!(findings.last().is_some_and(|(level, text)| *level == Change && text.contains(says)), "{findings:?}");
    }
}
