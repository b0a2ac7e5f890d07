//! Tests Spin applications, in the layout that Spin's registry client pushes.

use dhow_image::{Image, Keyring, Store};
use dhow_runtime_contract::PullPolicy;
use serde_json::{Value, json};

use crate::registry::{AccessRules, Kind, TestRegistry, digest_of};
use crate::{MANIFEST, Node, WASM};

const PROGRAM: &str = "application/vnd.wasm.content.layer.v1+wasm";
const FILE: &str = "application/vnd.wasm.content.layer.v1+data";
const ARCHIVE: &str = "application/vnd.wasm.content.bundle.v1.tar+gzip";
const APPLICATION: &str = "application/vnd.fermyon.spin.application.v1+config";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";

/// A node that may pull from the registry.
async fn set_up() -> (TestRegistry, Node) {
    let registry = TestRegistry::start(Kind::Own, AccessRules::PLAIN).await.unwrap();
    let mut node = Node::new();
    node.told(&json!([{"prefix": registry.authority, "plainHttp": true}]));
    (registry, node)
}

/// Pushes an archive of one file.
async fn archive(registry: &TestRegistry, path: &str, content: &[u8]) -> Value {
    let mut archive = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len() as u64);
    archive.append_data(&mut header, path, content).unwrap();
    registry.blob("app", ARCHIVE, &archive.into_inner().unwrap()).await
}

/// What a program of the image sees in a file.
fn read(node: &Node, image: &Image, path: &str) -> String {
    let root = node.store.files(image.files.as_ref().unwrap());
    std::fs::read_to_string(root.join(path)).unwrap_or_else(|error| format!("{path}: {error}"))
}

#[tokio::test]
async fn a_component_has_its_files_where_its_application_says() {
    let (registry, node) = set_up().await;
    let program = registry.blob("app", PROGRAM, WASM).await;
    let page = registry.blob("app", FILE, b"a page").await;
    let archive = archive(&registry, "./css/main", b"b{").await;
    let image_config = registry.blob("app", CONFIG, b"{}").await;

    let short = |path: &str| json!({"path": path, "inline": "YQ", "digest": digest_of(b"a")});
    let long = |path: &str| json!({"path": path, "digest": page["digest"]});
    let packed = json!({"path": "css/main", "digest": digest_of(b"b{")});
    let one = |files: &[Value]| json!([{"id": "c", "source": {}, "env": {"MODE": "fast"}, "files": files}]);
    for (number, (layers, components, expected)) in [
        (
            &[&page][..],
            one(&[short("a"), long("x/y"), long("z")]),
            Ok(&[("a", "a"), ("x/y", "a page"), ("z", "a page")][..]),
        ),
        (&[&archive], one(&[short("a"), packed.clone()]), Ok(&[("a", "a"), ("css/main", "b{")])),
        (&[&page], one(&[short("../../up"), long("/etc/x")]), Ok(&[("up", "a"), ("etc/x", "a page")])),
        (&[], one(&[]), Ok(&[])),
        (&[&page], one(&[packed]), Err("its file `css/main` is not among its layers")),
        (&[], one(&[short("/")]), Err("its file `/` has an invalid name")),
    ]
    .into_iter()
    .enumerate()
    {
        let application = json!({"spin_lock_version": 0, "triggers": [], "components": components}).to_string();
        let application = registry.blob("app", APPLICATION, application.as_bytes()).await;
        let layers = [&[&program], layers].concat();
        // The application is a layer; in older images it was the configuration.
        let all = [&layers[..], &[&application]].concat();
        let new = json!({"config": image_config, "layers": all});
        for (age, manifest) in [("new", new), ("old", json!({"config": application, "layers": layers}))] {
            let tag = format!("{age}-{number}");
            registry.manifest("app", &tag, MANIFEST, &manifest).await;
            let pulled = node.pull(&format!("{}/app:{tag}", registry.authority)).await;
            let expected = match expected {
                Ok(files) => files,
                Err(part) => {
                    assert!(pulled.as_ref().is_err_and(|why| why.to_string().contains(part)), "{part}: {pulled:?}");
                    continue;
                }
            };
            let image = pulled.unwrap();
            assert_eq!(std::fs::read(&image.path).unwrap(), WASM);
            assert_eq!(image.defaults.env, [("MODE".to_owned(), "fast".to_owned())]);
            assert!(image.defaults.routes.is_empty() && image.others.is_empty());
            assert_eq!(image.files.is_some(), !expected.is_empty());
            for (path, content) in expected {
                assert_eq!(read(&node, &image, path), *content, "{tag}: {path}");
            }
            let Some(root) = image.files.map(|files| node.store.files(&files)) else { continue };
            assert_eq!(std::fs::read_dir(&root).unwrap().count(), expected.len(), "{tag}: the program is not seen");
        }
    }
}

#[tokio::test]
async fn a_component_without_files_has_its_empty_directories() {
    let (registry, node) = set_up().await;
    let application = json!({"components": [{"id": "c", "source": {}, "dhow_directories": ["", "a/up", "../../b"]}]});
    let application = registry.blob("app", APPLICATION, application.to_string().as_bytes()).await;
    let manifest = json!({"config": application, "layers": [registry.blob("app", PROGRAM, WASM).await]});
    registry.manifest("app", "1", MANIFEST, &manifest).await;
    let image = node.pull(&format!("{}/app:1", registry.authority)).await.unwrap();
    let root = node.store.files(&image.files.unwrap());
    assert!(root.join("a/up").is_dir() && root.join("b").is_dir());
}

/// A trigger of HTTP.
fn http(component: &str, route: &Value) -> Value {
    json!({"id": "t", "trigger_type": "http", "trigger_config": {"component": component, "route": route}})
}

#[tokio::test]
async fn each_component_has_its_own_program_routes_files_and_variables() {
    let (registry, node) = set_up().await;
    let other = [WASM, b"!"].concat();
    let programs = [registry.blob("app", PROGRAM, WASM).await, registry.blob("app", PROGRAM, &other).await];
    let page = registry.blob("app", FILE, b"a page").await;
    let archive = archive(&registry, "page", b"another").await;
    let source = |program: usize| json!({"content_type": "application/wasm", "digest": programs[program]["digest"]});
    let file = |path: &str, digest: &Value| json!({"path": path, "digest": digest});
    let application = json!({
        "spin_lock_version": 1,
        "variables": {"who": {"default": "you"}, "token": {"secret": true}},
        // Of two equal routes the last one counts.
        "triggers": [http("front", &json!("/copy")), http("front", &json!("/")), http("cart", &json!("/cart/...")),
            http("front", &json!("/about")), http("hidden", &json!({"private": true})), http("copy", &json!("/copy")),
            {"trigger_type": "redis", "trigger_config": {"component": "hidden", "channel": "{{ who }}"}},
            {"trigger_type": "cron", "trigger_config": {"component": "hidden", "cron_expression": "0 * * * * *"}},
            {"trigger_type": "http", "trigger_config": {"route": "/ok", "static_response": {"body": "fine"}}}],
        "metadata": {"triggers": {"redis": {"address": "redis://r"}}},
        "components": [
            {"id": "cart", "source": source(1), "env": {"MODE": "fast"},
                "metadata": {"allowed_outbound_hosts": ["https://a"], "key_value_stores": ["k"], "databases": ["d"],
                    "ai_models": ["m"]},
                "config": {"greeting": "hello {{ who }}!", "token": "{{ token }}"}, "files": [file("page", &page["digest"])]},
            {"id": "front", "source": source(0),
                "files": [file("page", &json!(digest_of(b"another"))), file("same", &page["digest"])]},
            {"id": "copy", "source": source(1), "host_requirements": {"middleware": "required"}},
            {"id": "hidden", "source": source(0), "metadata": {"allowed_http_hosts": ["a.example"]}},
            {"id": "unused", "source": source(0)},
        ],
    });
    let application = registry.blob("app", APPLICATION, application.to_string().as_bytes()).await;
    let config = registry.blob("app", CONFIG, b"{}").await;
    let layers = json!([programs[0], programs[1], page, archive, application]);
    registry.manifest("app", "1", MANIFEST, &json!({"config": config, "layers": layers})).await;
    let name = format!("{}/app:1", registry.authority);
    let image = node.pull(&name).await.unwrap();

    let seen: Vec<_> = [&image].into_iter().chain(&image.others).collect();
    let routes: Vec<_> = seen.iter().map(|one| one.defaults.routes.join(" ")).collect();
    assert_eq!(routes, ["/cart/...", "/ /about", "/copy", ""]);
    let programs: Vec<_> = seen.iter().map(|one| std::fs::read(&one.path).unwrap()).collect();
    assert_eq!(programs, [&other, WASM, &other, WASM]);
    let described: Vec<_> = seen.iter().map(|one| json!(one.defaults.spin)).collect();
    let cart = json!({
        "id": "cart", "variables": {"greeting": "hello {{ who }}!", "token": "{{ token }}"},
        "application_variables": {"token": null, "who": "you"}, "allowed_outbound_hosts": ["https://a"],
        "key_value_stores": ["k"], "sqlite_databases": ["d"], "ai_models": ["m"], "routes": ["/cart/..."],
        "private_route": false, "static_responses": [{"route": "/ok", "status": 200, "headers": [], "body": "fine"}],
        "triggers": [],
    });
    assert_eq!(described[0], cart);
    let triggers = json!([{"Redis": {"address": "redis://r", "channel": "{{ who }}"}},
        {"Cron": {"expression": "0 * * * * *"}}]);
    let hidden = &described[3];
    assert_eq!((&hidden["triggers"], &hidden["private_route"]), (&triggers, &json!(true)));
    assert_eq!(hidden["application_variables"], json!({"who": "you"}));
    assert_eq!(hidden["allowed_outbound_hosts"], json!(["http://a.example", "https://a.example"]));
    let env = [("MODE".to_owned(), "fast".to_owned())];
    assert_eq!((&seen[0].defaults.env[..], seen[1].defaults.env.is_empty()), (&env[..], true));
    assert_eq!(
        (read(&node, seen[0], "page"), read(&node, seen[1], "page")),
        ("a page".to_owned(), "another".to_owned())
    );
    assert_eq!((read(&node, seen[1], "same").as_str(), &seen[2].files), ("a page", &None));
    assert!(read(&node, seen[0], "same").starts_with("same: "), "that is the other's");

    // All of it counts once, and goes and comes together.
    let size = (WASM.len() + other.len() + "a page".len() + "another".len()) as u64;
    assert_eq!((image.size, node.store.images()[0].size), (size, size));
    assert!(node.pull(&name).await.unwrap().already_present);
    assert!(node.store.remove(&seen[1].digest, std::time::SystemTime::now()).await.unwrap());
    assert!(node.store.images().is_empty());
    let again = node.pull(&name).await.unwrap();
    assert!(!again.already_present);
    assert_eq!(again.others, image.others);
}

#[tokio::test]
async fn an_application_that_would_run_in_part_is_refused() {
    let (registry, node) = set_up().await;
    let program = registry.blob("app", PROGRAM, WASM).await;
    let second = registry.blob("app", PROGRAM, b"\0asm").await;
    let config = registry.blob("app", CONFIG, b"{}").await;
    let component = |id: &str, more: Value| {
        let mut component = json!({"id": id, "source": {"digest": program["digest"]}});
        component.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        component
    };
    let (all, trigger) =
        (json!("/..."), |fields: Value| json!({"id": "t", "trigger_type": "http", "trigger_config": fields}));
    for (number, (triggers, more, part)) in [
        (vec![], json!({}), "has no trigger for a component"),
        (vec![http("a", &all), http("c", &json!("/c"))], json!({}), "the unknown component `c`"),
        (vec![http("a", &all)], json!({"config": {"v": "{{ w }}"}}), "`a` uses the variable `w`, which the"),
        (
            vec![http("a", &all), json!({"id": "r", "trigger_type": "sqs", "trigger_config": {"component": "b"}})],
            json!({}),
            "the trigger `r` of the Spin application has the unsupported type `sqs`",
        ),
        (
            vec![json!({"trigger_type": "redis", "trigger_config": {"component": "b", "channel": "c"}})],
            json!({}),
            "has no `address`",
        ),
        (
            vec![trigger(json!({"component": "a", "route": "/", "executor": {"type": "wagi", "entrypoint": "f"}}))],
            json!({}),
            "the trigger `t` of the Spin application is for Wagi",
        ),
        (vec![trigger(json!({"static_response": {"status_code": 7}, "route": "/"}))], json!({}), "7 is not the"),
        (
            vec![http("a", &all)],
            json!({"host_requirements": {"teleport": "required"}}),
            "the component `a` needs Spin's `teleport`",
        ),
        (vec![http("a", &all)], json!({"dependencies": {"x:y": {}}}), "the component `a` is not composed with `x:y`"),
        (
            vec![http("a", &all)],
            json!({"host_requirements": {"middleware": "required"}, "trigger_dependencies": {"middleware": [{}]}}),
            "the component `a` is not composed with `middleware`",
        ),
        (
            vec![http("a", &all)],
            json!({"source": {"digest": "sha256:0"}}),
            "the program of its component `a` is not among",
        ),
        (
            (0..501).map(|number| http("a", &json!(format!("/{number}")))).collect(),
            json!({}),
            "the Spin application has 501 routes; the limit is 500",
        ),
    ]
    .into_iter()
    .enumerate()
    {
        let components = [component("a", more), component("b", json!({}))];
        let application = json!({"spin_lock_version": 1, "triggers": triggers, "components": components}).to_string();
        let application = registry.blob("app", APPLICATION, application.as_bytes()).await;
        let layers = json!([program, second, application]);
        registry.manifest("app", &number.to_string(), MANIFEST, &json!({"config": config, "layers": layers})).await;
        let refusal = node.refusal(&format!("{}/app:{number}", registry.authority)).await;
        assert!(refusal.contains(part), "{part}: {refusal}");
    }
}

#[tokio::test]
async fn the_programs_of_an_application_are_not_larger_together_than_other_images() {
    let (registry, node) = set_up().await;
    let program = registry.blob("app", PROGRAM, WASM).await;
    let config = registry.blob("app", CONFIG, b"{}").await;
    let component = json!({"id": "a", "source": {"digest": program["digest"]}});
    let application = json!({"triggers": [http("a", &json!("/..."))], "components": [component]}).to_string();
    let application = registry.blob("app", APPLICATION, application.as_bytes()).await;
    // Alone it would be taken.
    let mut large = registry.blob("app", PROGRAM, b"large").await;
    large["size"] = json!(256 << 20);
    let layers = json!([program, large, large, large, large, application]);
    registry.manifest("app", "1", MANIFEST, &json!({"config": config, "layers": layers})).await;
    let refusal = node.refusal(&format!("{}/app:1", registry.authority)).await;
    assert!(refusal.contains("the programs of its Spin application total 1073741"), "{refusal}");
}

#[tokio::test]
async fn an_application_that_an_earlier_release_pulled_does_not_run_without_its_grants() {
    let (registry, mut node) = set_up().await;
    let program = registry.blob("app", PROGRAM, WASM).await;
    let config = registry.blob("app", CONFIG, b"{}").await;
    let name = format!("{}/app:1", registry.authority);
    for triggers in [json!([http("a", &json!("/..."))]), json!([])] {
        let push = async |id: &str| {
            let triggers = triggers.to_string().replace("\"a\"", &format!("\"{id}\""));
            let application = format!(r#"{{"triggers": {triggers}, "components": [{{"id": "{id}"}}]}}"#);
            let application = registry.blob("app", APPLICATION, application.as_bytes()).await;
            registry.manifest("app", "1", MANIFEST, &json!({"config": config, "layers": [program, application]})).await;
        };
        push("a").await;
        node.pull_with(&name, PullPolicy::Always, &Keyring::default()).await.unwrap();
        let names = node.store.dir().join("names.json");
        let mut records: Value = serde_json::from_slice(&std::fs::read(&names).unwrap()).unwrap();
        records[&name].as_object_mut().unwrap().remove("grants_read").unwrap();
        records[&name]["defaults"].as_object_mut().unwrap().remove("spin").unwrap();
        std::fs::write(&names, records.to_string()).unwrap();
        node.store = Store::open(node.store.dir()).unwrap();
        let offline = node.pull_with(&name, PullPolicy::Never, &Keyring::default()).await;
        assert_eq!(offline.is_ok(), triggers == json!([]), "only a record with routes is known to be an application");
        push("newer").await;
        assert_eq!(node.pull(&name).await.unwrap().defaults.spin.unwrap().id, "a", "the tag is not resolved again");
    }
}
