use std::fs;

use dhow_runtime_contract::SpinComponent;
use dhow_runtime_contract::bundle::{Inherits, Middleware, with_dependencies};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

const HEAD: &str = "spin_manifest_version = 2\napplication.name = 'a'\n";
const ROUTE: &str = "[[trigger.http]]\nroute = '/...'\ncomponent = 'web'\n";

/// Packs a manifest in a directory with a program and a few files.
async fn packed(manifest: &str) -> Result<SpinApp, String> {
    let dir = tempfile::Builder::new().prefix("app[1]").tempdir().unwrap();
    fs::create_dir_all(dir.path().join("site/css")).unwrap();
    fs::create_dir(dir.path().join("empty")).unwrap();
    for name in ["a.wasm", "site/index.html", "site/css/a.css", "site/css/a.map"] {
        fs::write(dir.path().join(name), name).unwrap();
    }
    fs::write(dir.path().join("spin.toml"), manifest).unwrap();
    SpinApp::pack(&SpinApp::manifest_at(dir.path()).unwrap(), &[].into()).await.map_err(|error| error.problem)
}

fn web(keys: &str) -> String {
    format!("{HEAD}{ROUTE}[component.web]\nsource = 'a.wasm'\n{keys}")
}

/// Each component as a node reads it, with the paths of its files.
fn described(app: &SpinApp) -> Vec<(SpinComponent, String)> {
    let locked: LockedApp = serde_json::from_slice(&app.layers.last().unwrap().1).unwrap();
    let described = locked.describe().unwrap().into_iter().map(|(component, spin)| {
        (spin, component.files.iter().map(|file| file.path.as_str()).collect::<Vec<_>>().join(" "))
    });
    described.collect()
}

#[tokio::test]
async fn files_are_selected_by_patterns_and_placed() {
    for (keys, expected) in [
        ("files = ['site/*']", "site/index.html"),
        ("files = ['./site/**/*']\nexclude_files = ['**/*.map']", "site/css/a.css site/index.html"),
        ("files = ['site/index.html']\nexclude_files = ['site/*']", "site/index.html"),
        ("files = [{source = 'site', destination = '/'}]\nexclude_files = ['site/css/*']", "index.html"),
        ("files = [{source = 'site/css/', destination = '/s'}]", "s/a.css s/a.map"),
        ("files = [{source = 'site/css/../css', destination = 's'}]", "s/a.css s/a.map"),
        ("files = [{source = 'a.wasm', destination = '/b/c'}]", "b/c"),
        ("files = ['none/*']", ""),
    ] {
        let app = packed(&web(keys)).await.unwrap();
        assert_eq!(described(&app)[0].1, expected, "{keys}");
        assert_eq!(app.warnings.len(), usize::from(expected.is_empty()), "{keys}");
        assert_eq!(packed(&web(keys)).await.unwrap().digest, app.digest);
    }
}

#[tokio::test]
async fn middleware_wraps_only_the_route_that_lists_it() {
    let wrapped =
        |list: &str| format!("[[trigger.http]]\nroute = '/a'\ncomponent = 'web'\ndependencies.middleware = {list}");
    let list = "[{path = 'site/index.html', inherit_configuration = true}, {component = 'web'}]";
    let app = packed(&web(&wrapped(list))).await.unwrap();
    let routes = Vec::from_iter(described(&app).into_iter().map(|(spin, _)| format!("{} {:?}", spin.id, spin.routes)));
    assert_eq!(routes, [r#"web ["/..."]"#, r#"web-for-http-trigger2 ["/a"]"#]);
    let outer = Middleware { inherits: Inherits::All, wasm: b"site/index.html" };
    let inner = Middleware { inherits: Inherits::Only(Vec::new()), wasm: b"a.wasm" };
    assert_eq!(app.programs[0].1, "a.wasm");
    assert_eq!(app.programs[1].1, with_dependencies(b"a.wasm", &[], &[outer, inner]));
    for (list, part) in [
        ("['a.wasm']", "middleware 1: it must be a table"),
        ("[{component = 'other'}]", "middleware 1: there is no component `other`"),
        ("[]\ndependencies.other = []", "unknown field `other`"),
    ] {
        let problem = packed(&web(&wrapped(list))).await.unwrap_err();
        assert!(problem.contains(part), "{problem}");
    }
}

#[tokio::test]
async fn a_directory_without_files_is_recorded() {
    let app = packed(&web("files = [{source = 'empty', destination = '/up/'}, 'empty', 'site']")).await.unwrap();
    let locked: LockedApp = serde_json::from_slice(&app.layers.last().unwrap().1).unwrap();
    assert_eq!(locked.describe().unwrap()[0].0.directories, ["empty", "up"]);
    assert_eq!(app.warnings, [""; 0]);
}

#[tokio::test]
async fn both_versions_describe_the_same_component() {
    let keys = "source = 'a.wasm'\nsqlite_databases = ['d']\nallowed_http_hosts = ['{{ who }}']\n";
    let old = format!(
        "spin_version = '1'\nname = 'a'\ntrigger = {{type = 'http', base = '/'}}\nvariables.who.default = 'you'\n\
         [[component]]\nid = 'Http_Trigger1_component'\ntrigger.route = '/a'\nconfig.v = '{{{{ who }}}}'\n{keys}"
    );
    let new = format!(
        "{HEAD}variables.who.default = 'you'\n[[trigger.http]]\nroute = '/a'\n[trigger.http.component]\n\
         variables.v = '{{{{ who }}}}'\nallowed_outbound_hosts = {VERSION_1_HOSTS:?}\n{keys}",
        VERSION_1_HOSTS = dhow_spin::VERSION_1_HOSTS
    );
    let [old, new] = [packed(&old).await, packed(&new).await].map(|app| described(&app.unwrap()).remove(0).0);
    assert_eq!(old, new);
    assert_eq!(
        (new.id.as_str(), new.sqlite_databases, new.routes),
        ("http-trigger1-component", vec!["d".into()], vec!["/a".into()])
    );
    assert_eq!(new.allowed_outbound_hosts[2..], ["postgres://*:*", "http://{{ who }}", "https://{{ who }}"]);
}

#[tokio::test]
async fn a_mistake_is_named() {
    let with_source = |source: &str| format!("{HEAD}{ROUTE}[component.web]\nsource = {source}\n");
    for (manifest, part) in [
        ("[package]".to_owned(), "`spin_manifest_version` must be 2"),
        (web("alowed_outbound_hosts = []"), "unknown field `alowed_outbound_hosts`"),
        (web("files = [1]"), "line 8"),
        (web("files = ['gone']"), "component `web`: `gone` in `files` does not exist"),
        (web("files = ['../*']"), "is outside the manifest's directory"),
        (web("files = [{source = 'a.wasm', destination = '/'}]"), "must be a file name"),
        (web("allowed_outbound_hosts = ['a.example']"), "`a.example` in `allowed_outbound_hosts` must have the form"),
        (web("variables.v = '{{ w }}'"), "uses the variable `w`"),
        (web("variables.V = ''"), "the variable name `V`"),
        (web("[variables]\nv = {secret = true}"), "`variables.v` needs either"),
        (web("[[trigger.http]]\nrout = '/'"), "unknown key `rout` in `trigger.http`"),
        (web("[[trigger.sqs]]\ncomponent = 'web'"), "unsupported type `sqs`"),
        (web("[[trigger.mqtt]]\ncomponent = 'web'"), "`address` in `[application.trigger.mqtt]`"),
        (
            web("[application.trigger.mqtt]\naddress = 'a'\n[[trigger.mqtt]]\ncomponent = 'web'\ntopic = 't'\nqos = 3"),
            "`qos` of 0, 1 or 2",
        ),
        (web("[[trigger.http]]\nroute = '/a'\ncomponent = 'other'"), "unknown component `other`"),
        (web("dependencies.'a:b' = '1.0'"), "dependency `a:b`: packages from a registry"),
        (
            with_source("'b.wasm'\nbuild.command = ['make', 'ls']"),
            "`b.wasm` does not exist\nhint: build it with `spin build`, or run `make && ls`",
        ),
        (with_source("{url = 'x'}"), "a table with `url` and `digest`"),
    ] {
        let problem = packed(&manifest).await.unwrap_err();
        assert!(problem.contains(part), "{part}: {problem}");
    }
}

#[tokio::test]
async fn a_download_must_match_its_digest() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/a.wasm", listener.local_addr().unwrap());
    let server = tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nwasm").await.unwrap();
        }
    });
    let manifest = |content: &[u8]| {
        format!("{HEAD}{ROUTE}[component.web]\nsource = {{url = '{url}', digest = '{}'}}", digest_of(content))
    };
    assert_eq!(packed(&manifest(b"wasm")).await.unwrap().programs, [("web".to_owned(), "wasm".into())]);
    assert!(packed(&manifest(b"other")).await.unwrap_err().contains("but the manifest expects"));
    server.abort();
}

#[test]
fn many_files_share_one_layer() {
    let kinds = |count: usize| {
        let files = (0..count).map(|number| (number.to_string(), format!("{number:200}").into())).collect();
        let layers = layers(&[("a".to_owned(), "wasm".into())], &[files]).unwrap();
        (layers.len(), layers[1].0)
    };
    assert_eq!([kinds(SPIN_LAYERS_MAX - 2), kinds(SPIN_LAYERS_MAX - 1)], [(499, SPIN_FILE), (2, SPIN_ARCHIVE)]);
}
