//! Tests pulls from external registries: Dhow's own, in this process, and Debian's `docker-registry`, if it is
//! installed or `DOCKER_REGISTRY` points to it.
//! The tests in `cluster` use the cluster's own registry.
#![allow(clippy::disallowed_methods, reason = "tests have no tenants")]
#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

mod clients;
mod cluster;
mod damage;
mod faults;
mod mounted;
mod registry;
mod release;
mod spin;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_image::{Image, Keyring, PullError, Registries, Sources, Store};
use dhow_runtime_contract::PullPolicy;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};

use registry::{AccessRules, Kind, PASSWORD, TestRegistry, USER, digest_of};

const WASM: &[u8] = b"\0asm\x0d\0\x01\0 and more";
const WASM_LAYER: &str = "application/wasm";
const WASM_CONFIG: &str = "application/vnd.wasm.config.v0+json";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// A node: its store, and what it was told.
struct Node {
    dir: tempfile::TempDir,
    store: Store,
    registries: Registries,
}

impl Node {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path().join("images")).unwrap();
        Self { store, dir, registries: Registries::default() }
    }

    fn file(&self, name: &str, content: &str) -> PathBuf {
        let path = self.dir.path().join(name);
        std::fs::write(&path, content).unwrap();
        path
    }

    fn told(&mut self, rules: &Value) {
        let path = self.file("registries.yaml", &json!({ "registries": rules }).to_string());
        self.registries = Registries::load(&path).unwrap();
    }

    async fn pull_with(&self, name: &str, policy: PullPolicy, secrets: &Keyring) -> Result<Image, PullError> {
        let sources =
            Sources { client: None, registries: &self.registries, secrets, allow_files: true, had: &BTreeSet::new() };
        self.store.pull(name, policy, sources).await
    }

    async fn pull(&self, name: &str) -> Result<Image, PullError> {
        self.pull_with(name, PullPolicy::IfNotPresent, &Keyring::default()).await
    }

    async fn refusal(&self, name: &str) -> String {
        match self.pull(name).await {
            Ok(image) => panic!("{image:?}"),
            Err(error) => error.to_string(),
        }
    }
}

fn secret(authority: &str, password: &str) -> Keyring {
    let mut keyring = Keyring::default();
    let auth = STANDARD.encode(format!("{USER}:{password}"));
    keyring.add_config_json(json!({"auths": {authority: {"auth": auth}}}).to_string().as_bytes()).unwrap();
    keyring
}

/// Pushes a program; gives the manifest's digest.
async fn push(registry: &TestRegistry, repository: &str, tag: &str, wasm: &[u8]) -> String {
    let layer = registry.blob(repository, WASM_LAYER, wasm).await;
    let config = registry.blob(repository, WASM_CONFIG, b"{}").await;
    registry.manifest(repository, tag, MANIFEST, &json!({"config": config, "layers": [layer]})).await
}

/// Runs a test against each kind of registry that is here.
async fn each(door: AccessRules, test: impl AsyncFn(&TestRegistry)) {
    for kind in [Kind::Own, Kind::Docker] {
        match TestRegistry::start(kind, door).await {
            Some(registry) => test(&registry).await,
            None => dhow_testing::skip("`docker-registry` is not installed and DOCKER_REGISTRY does not point to it"),
        }
    }
}

#[tokio::test]
async fn a_filtered_address_is_reached_only_for_a_configured_registry_or_mirror() {
    let registry = TestRegistry::start(Kind::Own, AccessRules::PLAIN).await.unwrap();
    push(&registry, "hello", "1", WASM).await;
    let host = &registry.authority;
    for (rule, is_reached) in [
        (json!({"prefix": "*", "plainHttp": true}), false),
        (json!({"prefix": host, "plainHttp": true}), true),
        (json!({"prefix": "*", "mirrors": [format!("http://{host}")]}), true),
    ] {
        let mut node = Node::new();
        node.told(&json!([rule]));
        node.registries.set_address_filter(Some(|ip| !ip.is_loopback()));
        match node.pull(&format!("{host}/hello:1")).await {
            Ok(_) => assert!(is_reached, "{rule}"),
            Err(error) => assert!(!is_reached && error.to_string().contains("a hardened cluster"), "{rule}: {error}"),
        }
    }
}

#[tokio::test]
async fn plain_http_is_spoken_only_where_it_is_allowed_and_tags_and_digests_are_followed() {
    each(AccessRules::PLAIN, async |registry| {
        let digest = push(registry, "team/hello", "1.0", WASM).await;
        let (mut node, host) = (Node::new(), &registry.authority);
        let name = format!("{host}/team/hello:1.0");
        let refusal = node.refusal(&name).await;
        assert!(refusal.contains(&format!("the registry `{host}`: connecting")), "{refusal}");
        assert!(refusal.contains("if it uses plain HTTP"), "{refusal}");
        node.told(&json!([{"prefix": host, "plainHttp": true}]));
        let image = node.pull(&name).await.unwrap();
        assert_eq!((&image.manifest, image.digest.as_str()), (&digest, digest_of(WASM).as_str()));
        assert_eq!(std::fs::read(&image.path).unwrap(), WASM);
        let by_digest = node.pull(&format!("{host}/team/hello@{digest}")).await.unwrap();
        assert_eq!((by_digest.path, by_digest.already_present), (image.path, true));
        // A tag that moves is noticed when it is asked for.
        let newer = [WASM, b"!"].concat();
        let moved = push(registry, "team/hello", "1.0", &newer).await;
        assert_eq!(node.pull(&name).await.unwrap().manifest, digest);
        let always = node.pull_with(&name, PullPolicy::Always, &Keyring::default()).await.unwrap();
        assert_eq!((always.manifest, std::fs::read(always.path).unwrap()), (moved, newer));
        let absent = node.refusal(&format!("{host}/team/hello:2")).await;
        assert!(absent.contains(&format!("the registry `{host}` has no image")), "{absent}");
        let other = node.refusal(&format!("{host}/team/hello@{}", digest_of(b"other"))).await;
        assert!(other.contains("has no image"), "{other}");
    })
    .await;
}

#[tokio::test]
async fn a_private_authority_and_a_password_open_the_door() {
    each(AccessRules::CLOSED, async |registry| {
        let digest = push(registry, "team/hello", "1.0", WASM).await;
        let (mut node, host) = (Node::new(), &registry.authority);
        let name = format!("{host}/team/hello:1.0");
        let unknown = node.refusal(&name).await;
        assert!(unknown.contains("certificate"), "{unknown}");
        let ca = node.file("ca.pem", registry::ca().cert_pem());
        node.told(&json!([{"prefix": host, "caFile": ca}]));
        assert!(matches!(node.pull(&name).await, Err(PullError::Unauthorized { .. })));
        let (right, wrong) = (secret(host, PASSWORD), secret(host, "guess"));
        let elsewhere = secret("registry.example.com", PASSWORD);
        for secrets in [&wrong, &elsewhere] {
            let refused = node.pull_with(&name, PullPolicy::IfNotPresent, secrets).await.unwrap_err();
            assert!(matches!(refused, PullError::Unauthorized { .. }), "{refused}");
            assert!(!refused.to_string().contains("guess"));
        }
        let image = node.pull_with(&name, PullPolicy::IfNotPresent, &right).await.unwrap();
        assert_eq!((image.manifest, image.already_present), (digest, false));
        // What is on the node is not for those who could not have fetched it.
        assert!(node.pull_with(&name, PullPolicy::IfNotPresent, &right).await.unwrap().already_present);
        assert!(matches!(node.pull(&name).await, Err(PullError::Unauthorized { .. })));
        let never = node.pull_with(&name, PullPolicy::Never, &wrong).await;
        assert!(matches!(never, Err(PullError::NotPresent { .. })));
        // The node's own credential is for everybody on it.
        node.file("password", &format!("{PASSWORD}\n"));
        node.told(&json!([{"prefix": format!("{host}/team"), "caFile": "ca.pem", "username": USER, "passwordFile": "password"}]));
        assert!(node.pull(&name).await.unwrap().already_present);
    })
    .await;
}

#[tokio::test]
async fn a_stored_image_is_for_the_same_secret_or_the_same_password() {
    let registry = TestRegistry::start(Kind::Own, AccessRules { tls: false, ..AccessRules::CLOSED }).await.unwrap();
    push(&registry, "x", "1", WASM).await;
    let host = &registry.authority;
    let name = format!("{host}/x:1");
    let of_secret = |uid: &str, password: &str| {
        let mut keyring = Keyring::default();
        keyring.add_secret(Some(uid), secret(host, password));
        keyring
    };
    for is_from_0_6 in [false, true] {
        let mut node = Node::new();
        node.told(&json!([{"prefix": host, "plainHttp": true}]));
        node.pull_with(&name, PullPolicy::IfNotPresent, &of_secret("a", PASSWORD)).await.unwrap();
        if is_from_0_6 {
            let names = node.store.dir().join("names.json");
            let mut records: Value = serde_json::from_slice(&std::fs::read(&names).unwrap()).unwrap();
            for field in ["holders", "fingerprints"] {
                records[&name].as_object_mut().unwrap().remove(field).unwrap();
            }
            dhow_files::mirrored::write(&names, records.to_string().as_bytes(), dhow_files::Access::Public).unwrap();
        }
        for (uid, password, is_admitted) in [
            ("a", "renewed", !is_from_0_6),
            ("b", "guess", false),
            ("b", PASSWORD, true),
            ("b", "renewed too", true),
            ("c", "guess", false),
        ] {
            node.store = Store::open(node.store.dir()).unwrap();
            let found = node.pull_with(&name, PullPolicy::Never, &of_secret(uid, password)).await;
            assert_eq!(found.is_ok(), is_admitted, "{is_from_0_6} {uid} {password}");
        }
    }
}

#[tokio::test]
async fn the_nodes_own_login_keeps_its_images_and_an_unreadable_password_is_reported() {
    let registry = TestRegistry::start(Kind::Own, AccessRules { tls: false, ..AccessRules::CLOSED }).await.unwrap();
    push(&registry, "x", "1", WASM).await;
    let host = &registry.authority;
    let name = format!("{host}/x:1");
    let mut node = Node::new();
    let password = node.file("password", &format!("{PASSWORD}\n"));
    node.told(&json!([{"prefix": host, "plainHttp": true, "username": USER, "passwordFile": password}]));
    node.pull(&name).await.unwrap();
    std::fs::remove_file(password).unwrap();
    assert!(node.pull(&name).await.unwrap().already_present);
    let refused = node.refusal(&format!("{host}/x:2")).await;
    assert!(refused.contains("the node's `passwordFile` was not used: reading"), "{refused}");
    node.told(&json!([{"prefix": host, "plainHttp": true}]));
    assert!(matches!(node.pull(&name).await, Err(PullError::Unauthorized { .. })));
}

#[tokio::test]
async fn a_busy_token_server_is_no_refusal() {
    let registry = TestRegistry::start(Kind::Own, AccessRules { tokens: true, ..AccessRules::CLOSED }).await.unwrap();
    let host = &registry.authority;
    let mut node = Node::new();
    let ca = node.file("ca.pem", registry::ca().cert_pem());
    node.told(&json!([{"prefix": host, "caFile": ca}]));
    for (status, is_refusal) in [(429, false), (500, false), (401, true), (403, true)] {
        let answer = move || registry::answer(status, &[("retry-after", "0")], "");
        registry.hook(move |request| (request.uri().path() == "/token").then(answer));
        match node.pull(&format!("{host}/team/hello:1")).await.unwrap_err() {
            PullError::Unauthorized { .. } => assert!(is_refusal, "{status}"),
            PullError::Unreachable { detail, .. } => {
                assert!(!is_refusal && detail.contains("token server"), "{detail}")
            }
            other => panic!("{other}"),
        }
    }
}

#[tokio::test]
async fn a_token_server_is_asked_with_the_password_and_its_token_is_shown() {
    let registry = TestRegistry::start(Kind::Own, AccessRules { tokens: true, ..AccessRules::CLOSED }).await.unwrap();
    push(&registry, "team/hello", "1.0", WASM).await;
    let (mut node, host) = (Node::new(), &registry.authority);
    let name = format!("{host}/team/hello:1.0");
    let ca = node.file("ca.pem", registry::ca().cert_pem());
    node.told(&json!([{"prefix": host, "caFile": ca}]));
    let refused = node.refusal(&name).await;
    assert!(refused.contains("denied the node's request"), "{refused}");
    node.pull_with(&name, PullPolicy::IfNotPresent, &secret(host, PASSWORD)).await.unwrap();
    let mut identity = Keyring::default();
    let text = json!({"auths": {host: {"identitytoken": PASSWORD}}}).to_string();
    identity.add_config_json(text.as_bytes()).unwrap();
    node.pull_with(&name, PullPolicy::Always, &identity).await.unwrap();
    assert!(registry.scopes().iter().all(|scope| scope == "repository:team/hello:pull"), "{:?}", registry.scopes());
}

#[tokio::test]
async fn mirrors_are_asked_first_and_the_registry_when_they_fail() {
    each(AccessRules::PLAIN, async |registry| {
        push(registry, "team/hello", "1.0", WASM).await;
        let (mut node, host) = (Node::new(), &registry.authority);
        // The first mirror is not there, the second has it.
        let mirrors = json!(["http://127.0.0.1:1", format!("http://{host}")]);
        node.told(&json!([{"prefix": "registry.invalid", "mirrors": mirrors}]));
        let image = node.pull("registry.invalid/team/hello:1.0").await.unwrap();
        assert_eq!(image.reference, "registry.invalid/team/hello:1.0");
        // The mirror has nothing; the registry itself does.
        let empty = TestRegistry::start(Kind::Own, AccessRules::PLAIN).await.unwrap();
        let mirrors = json!([format!("http://{}", empty.authority)]);
        node.told(&json!([{"prefix": host, "mirrors": mirrors, "plainHttp": true}]));
        node.pull(&format!("{host}/team/hello:1.0")).await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn images_of_files_and_indices_give_their_program() {
    each(AccessRules::PLAIN, async |registry| {
        let (mut node, host) = (Node::new(), &registry.authority);
        node.told(&json!([{"prefix": host, "plainHttp": true}]));
        let mut archive = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(WASM.len() as u64);
        archive.append_data(&mut header, "srv/app.wasm", WASM).unwrap();
        let layer = "application/vnd.oci.image.layer.v1.tar";
        let layer = registry.blob("app", layer, &archive.into_inner().unwrap()).await;
        let config = json!({"architecture": "wasm", "os": "wasip1", "rootfs": {"type": "layers", "diff_ids": []},
            "config": {"Entrypoint": ["/srv/app.wasm", "serve"], "Cmd": ["-v"], "Env": ["MODE=fast"]}});
        let config =
            registry.blob("app", "application/vnd.oci.image.config.v1+json", config.to_string().as_bytes()).await;
        let wasm = json!({"config": config, "layers": [layer]});
        let wasm = registry.manifest("app", "wasm", MANIFEST, &wasm).await;
        let linux = json!({"config": config, "layers": [registry.blob("app", "application/x-other", b"linux").await]});
        let linux = registry.manifest("app", "linux", MANIFEST, &linux).await;
        let entry = |digest: &str, os: &str, architecture: &str| {
            json!({"mediaType": MANIFEST, "digest": digest, "size": 1, "platform": {"os": os, "architecture": architecture}})
        };
        let index = json!({"manifests": [entry(&linux, "linux", "amd64"), entry(&wasm, "wasip1", "wasm")]});
        let index = registry.manifest("app", "1.0", INDEX, &index).await;
        let entry = json!({"mediaType": INDEX, "digest": index, "size": 1});
        let of_indices = registry.manifest("app", "2.0", INDEX, &json!({"manifests": [entry]})).await;

        let of_others = node.pull(&format!("{host}/app:2.0")).await.unwrap();
        assert_eq!((of_others.manifest, of_others.digest.as_str()), (of_indices, digest_of(WASM).as_str()));
        let image = node.pull(&format!("{host}/app:1.0")).await.unwrap();
        assert_eq!(std::fs::read(&image.path).unwrap(), WASM);
        assert_eq!((image.manifest, image.digest.as_str()), (index, digest_of(WASM).as_str()));
        assert_eq!((image.defaults.entrypoint, image.defaults.args), (vec!["serve".to_owned()], vec!["-v".to_owned()]));
        assert_eq!(image.defaults.env, [("MODE".to_owned(), "fast".to_owned())]);
        assert_eq!(image.files, None, "it has none but its program");
        // The same program under another name is not unpacked again, and nothing is left over.
        assert!(node.pull(&format!("{host}/app@{wasm}")).await.is_ok());
        assert_eq!(std::fs::read_dir(node.store.dir().join("unpacking")).unwrap().count(), 0);
        let other = node.refusal(&format!("{host}/app:linux")).await;
        assert!(other.contains("contains no WebAssembly program: its layers are `application/x-other`"), "{other}");
    })
    .await;
}

/// Pushes an image with an interpreter and a script; gives its name.
async fn push_script(registry: &TestRegistry, tag: &str, script: &str) -> String {
    let mut archive = tar::Builder::new(Vec::new());
    for (path, bytes) in [("bin/run.wasm", WASM), ("srv/script", script.as_bytes())] {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        archive.append_data(&mut header, path, bytes).unwrap();
    }
    let layer = "application/vnd.oci.image.layer.v1.tar";
    let layer = registry.blob("script", layer, &archive.into_inner().unwrap()).await;
    let config = json!({"config": {"Cmd": ["/bin/run.wasm"], "WorkingDir": "/srv"}}).to_string();
    let config = registry.blob("script", "application/vnd.oci.image.config.v1+json", config.as_bytes()).await;
    registry.manifest("script", tag, MANIFEST, &json!({"config": config, "layers": [layer]})).await;
    format!("{}/script:{tag}", registry.authority)
}

#[tokio::test]
async fn images_that_share_a_program_keep_and_lose_their_own_files() {
    let registry = TestRegistry::start(Kind::Own, AccessRules::PLAIN).await.unwrap();
    let mut node = Node::new();
    node.told(&json!([{"prefix": registry.authority, "plainHttp": true}]));
    let (old, new) = (push_script(&registry, "1", "old").await, push_script(&registry, "2", "newer").await);
    let mut images = Vec::new();
    for (name, script) in [(&old, "old"), (&new, "newer")] {
        let image = node.pull(name).await.unwrap();
        let files = node.store.files(image.files.as_ref().unwrap());
        assert_eq!(std::fs::read_to_string(files.join("srv/script")).unwrap(), script);
        assert_eq!(std::fs::read(files.join("bin/run.wasm")).unwrap(), WASM);
        assert_eq!(image.size, (WASM.len() + script.len()) as u64);
        assert_eq!(image.defaults.working_dir.as_deref(), Some("/srv"));
        images.push((image, files));
    }
    let [(first, first_files), (second, second_files)] = images.try_into().unwrap();
    assert_eq!(first.digest, second.digest);
    let sizes = |store: &Store| store.list().unwrap().into_iter().map(|kept| (kept.digest, kept.size));
    let [one, other] = [&first, &second].map(|image| image.files.clone().unwrap());
    let expected = [(first.digest.clone(), WASM.len() as u64), (one.digest.clone(), 3), (other.digest, 5)];
    assert_eq!(sizes(&node.store).collect::<BTreeSet<_>>(), BTreeSet::from(expected));

    // The program stays for the one that is in use.
    let now = std::time::SystemTime::now();
    assert!(node.store.remove(&one.digest, now).await.unwrap());
    assert!(!first_files.exists() && second_files.exists() && second.path.exists());
    assert!(node.pull(&new).await.unwrap().already_present);
    // After a restart as well, when what no name leads to goes.
    std::fs::create_dir(first_files.with_file_name("nameless")).unwrap();
    node.store = Store::open(node.store.dir()).unwrap();
    assert_eq!(std::fs::read_dir(first_files.parent().unwrap()).unwrap().count(), 1);
    assert!(node.pull(&new).await.unwrap().already_present);
    assert!(!node.pull(&old).await.unwrap().already_present && first_files.exists());
    // Without its program no image is left, and what is missing is fetched again.
    assert!(node.store.remove(&first.digest, std::time::SystemTime::now()).await.unwrap());
    assert!(!first_files.exists() && !second_files.exists() && node.store.images().is_empty());
    node.pull(&new).await.unwrap();
    std::fs::remove_dir_all(&second_files).unwrap();
    assert!(!node.pull(&new).await.unwrap().already_present && second_files.exists());
}

#[tokio::test]
async fn the_programs_in_bin_are_found_also_if_an_older_agent_pulled_the_image() {
    let registry = TestRegistry::start(Kind::Own, AccessRules::PLAIN).await.unwrap();
    let mut node = Node::new();
    node.told(&json!([{"prefix": registry.authority, "plainHttp": true}]));
    let name = push_script(&registry, "1", "script").await;
    let expected = [("run".to_owned(), digest_of(WASM))].into();
    assert_eq!(node.pull(&name).await.unwrap().commands, expected);
    let names = node.store.dir().join("names.json");
    let mut records: Value = serde_json::from_slice(&std::fs::read(&names).unwrap()).unwrap();
    records[&name].as_object_mut().unwrap().remove("commands").unwrap();
    dhow_files::mirrored::write(&names, records.to_string().as_bytes(), dhow_files::Access::Public).unwrap();
    node.store = Store::open(node.store.dir()).unwrap();
    let image = node.pull(&name).await.unwrap();
    assert_eq!((image.already_present, image.commands), (true, expected));
}

#[tokio::test]
async fn files_that_an_older_agent_left_out_come_when_the_registry_is_asked() {
    let registry = TestRegistry::start(Kind::Own, AccessRules::PLAIN).await.unwrap();
    let mut node = Node::new();
    node.told(&json!([{"prefix": registry.authority, "plainHttp": true}]));
    let name = push_script(&registry, "1", "text").await;
    node.pull(&name).await.unwrap();
    let names = node.store.dir().join("names.json");
    let mut records: Value = serde_json::from_slice(&std::fs::read(&names).unwrap()).unwrap();
    for field in ["files", "complete"] {
        assert!(records[&name].as_object_mut().unwrap().remove(field).is_some());
    }
    std::fs::write(&names, records.to_string()).unwrap();
    node.store = Store::open(node.store.dir()).unwrap();
    assert_eq!(node.pull(&name).await.unwrap().files, None, "the registry may be out of reach");
    let image = node.pull_with(&name, PullPolicy::Always, &Keyring::default()).await.unwrap();
    assert!(node.store.files(&image.files.unwrap()).join("srv/script").exists());
}

#[tokio::test]
async fn what_is_not_as_promised_is_refused() {
    let registry = TestRegistry::start(Kind::Own, AccessRules::PLAIN).await.unwrap();
    let (mut node, host) = (Node::new(), &registry.authority);
    node.told(&json!([{"prefix": host, "plainHttp": true}]));
    let config = registry.blob("x", WASM_CONFIG, b"{}").await;
    let good = registry.blob("x", WASM_LAYER, WASM).await;
    let with = |field: &str, value: Value| {
        let mut layer = good.clone();
        layer[field] = value;
        layer
    };
    for (tag, layer, part) in [
        ("huge", with("size", json!(1_u64 << 40)), "1099511627776 bytes; the limit is"),
        ("short", with("size", json!(3)), "but got more"),
        ("long", with("size", json!(1000)), "but got 17 bytes"),
        ("digest", with("digest", json!("sha256:../../etc")), "it refers to the invalid digest"),
        ("gone", with("digest", json!(digest_of(b"never pushed"))), "the registry does not have its `blobs/sha256:"),
    ] {
        registry.raw_manifest("x", tag, MANIFEST, &json!({"schemaVersion": 2, "config": config, "layers": [layer]}));
        let refused = node.refusal(&format!("{host}/x:{tag}")).await;
        assert!(refused.contains(part), "{refused}");
    }
    assert_eq!(node.store.list().unwrap(), [], "nothing of them is kept");
    // A blob whose bytes are others than its digest says.
    registry.corrupt(&digest_of(WASM));
    push_again(&registry, &config, &good).await;
    let refused = node.refusal(&format!("{host}/x:again")).await;
    assert!(refused.contains("with the digest"), "{refused}");
    assert_eq!(node.store.list().unwrap(), []);
}

async fn push_again(registry: &TestRegistry, config: &Value, layer: &Value) {
    let manifest = json!({"schemaVersion": 2, "config": config, "layers": [layer]});
    registry.raw_manifest("x", "again", MANIFEST, &manifest);
}

/// A key of this test alone.
struct Signer {
    pair: EcdsaKeyPair,
    random: SystemRandom,
}

impl Signer {
    fn new() -> Self {
        let random = SystemRandom::new();
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, pkcs8.as_ref(), &random).unwrap();
        Self { pair, random }
    }

    fn pem(&self) -> String {
        let header =
            b"\x30\x59\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x03\x42\x00";
        let key = STANDARD.encode([&header[..], self.pair.public_key().as_ref()].concat());
        format!("-----BEGIN PUBLIC KEY-----\n{key}\n-----END PUBLIC KEY-----\n")
    }

    /// Does what `cosign sign --key` does at a registry that does not list what refers to an image.
    async fn attach(&self, registry: &TestRegistry, repository: &str, digest: &str) {
        let statement = json!({"_type": "https://in-toto.io/Statement/v1", "predicate": {},
            "predicateType": "https://sigstore.dev/cosign/sign/v1",
            "subject": [{"digest": {"sha256": digest.trim_start_matches("sha256:")}}]});
        let (kind, statement) = ("application/vnd.in-toto+json", statement.to_string());
        let signed = format!("DSSEv1 {} {kind} {} {statement}", kind.len(), statement.len());
        let signature = STANDARD.encode(self.pair.sign(&self.random, signed.as_bytes()).unwrap());
        let envelope =
            json!({"payload": STANDARD.encode(&statement), "payloadType": kind, "signatures": [{"sig": signature}]});
        let media_type = "application/vnd.dev.sigstore.bundle.v0.3+json";
        let bundle = json!({"mediaType": media_type, "verificationMaterial": {}, "dsseEnvelope": envelope}).to_string();
        let layer = registry.blob(repository, media_type, bundle.as_bytes()).await;
        let config = registry.blob(repository, "application/vnd.oci.empty.v1+json", b"{}").await;
        let subject = json!({"mediaType": MANIFEST, "digest": digest, "size": 1});
        let manifest = json!({"artifactType": media_type, "config": config, "layers": [layer], "subject": subject});
        let attached = registry.manifest(repository, "attached", MANIFEST, &manifest).await;
        // Nobody reads the size. cosign 3.0 lists the type of the configuration, not that of the artifact.
        let entry = json!({"mediaType": MANIFEST, "artifactType": config["mediaType"], "digest": attached, "size": 1});
        let index = "application/vnd.oci.image.index.v1+json";
        registry.manifest(repository, &digest.replace(':', "-"), index, &json!({"manifests": [entry]})).await;
    }

    /// Does what `cosign sign --key --new-bundle-format=false` does.
    async fn sign(&self, registry: &TestRegistry, repository: &str, digest: &str) {
        let payload = json!({"critical": {"identity": {"docker-reference": "r"},
            "image": {"docker-manifest-digest": digest}, "type": "cosign container image signature"}, "optional": null});
        let payload = payload.to_string();
        let media_type = "application/vnd.dev.cosign.simplesigning.v1+json";
        let mut layer = registry.blob(repository, media_type, payload.as_bytes()).await;
        let signature = self.pair.sign(&self.random, payload.as_bytes()).unwrap();
        layer["annotations"] = json!({"dev.cosignproject.cosign/signature": STANDARD.encode(signature)});
        let config = registry.blob(repository, "application/vnd.oci.image.config.v1+json", b"{}").await;
        let manifest = json!({"config": config, "layers": [layer]});
        registry.manifest(repository, &format!("{}.sig", digest.replace(':', "-")), MANIFEST, &manifest).await;
    }
}

#[tokio::test]
async fn an_image_is_taken_only_with_a_signature_where_the_node_wants_one() {
    each(AccessRules::PLAIN, async |registry| {
        let (signer, stranger) = (Signer::new(), Signer::new());
        let digest = push(registry, "signed", "1", WASM).await;
        let (mut node, host) = (Node::new(), &registry.authority);
        let key = node.file("cosign.pub", &signer.pem());
        let name = format!("{host}/signed:1");
        // Fetched while no signature was wanted: it does not count once one is.
        node.told(&json!([{"prefix": host, "plainHttp": true}]));
        node.pull(&name).await.unwrap();
        node.told(&json!([{"prefix": host, "plainHttp": true}, {"prefix": "*", "signatureKeys": [key]}]));
        let unsigned = node.pull(&name).await.unwrap_err();
        assert!(matches!(unsigned, PullError::Unsigned { .. }), "{unsigned}");
        assert!(unsigned.to_string().contains("it has no signature"), "{unsigned}");
        stranger.sign(registry, "signed", &digest).await;
        let refused = node.refusal(&name).await;
        assert!(refused.contains("none of its signatures"), "{refused}");
        signer.sign(registry, "signed", &digest).await;
        assert_eq!(node.pull(&name).await.unwrap().manifest, digest);
        let never = node.pull_with(&name, PullPolicy::Never, &Keyring::default()).await;
        assert!(never.unwrap().already_present, "its signature is remembered");
        // As a bundle that refers to the image.
        push(registry, "bundled", "1", WASM).await;
        let name = format!("{host}/bundled:1");
        stranger.attach(registry, "bundled", &digest).await;
        let refused = node.refusal(&name).await;
        assert!(refused.contains("none of its signatures"), "{refused}");
        signer.attach(registry, "bundled", &digest).await;
        assert_eq!(node.pull(&name).await.unwrap().manifest, digest);
        let file = node.file("x.wasm", "\0asm");
        let file = node.refusal(&format!("file://{}", Path::new(&file).display())).await;
        assert!(file.contains("signature"), "{file}");
    })
    .await;
}

#[tokio::test]
async fn what_is_removed_is_fetched_again_and_what_was_used_since_stays() {
    let registry = TestRegistry::start(Kind::Own, AccessRules::PLAIN).await.unwrap();
    let digest = push(&registry, "x", "1", WASM).await;
    let (mut node, host) = (Node::new(), &registry.authority);
    node.told(&json!([{"prefix": host, "plainHttp": true}]));
    let name = format!("{host}/x:1");
    node.pull(&name).await.unwrap();
    let [kept] = node.store.list().unwrap().try_into().unwrap();
    assert_eq!((kept.digest.as_str(), kept.size), (digest_of(WASM).as_str(), WASM.len() as u64));
    let [image] = node.store.images().try_into().unwrap();
    assert_eq!((image.names, image.size), ([name.clone(), format!("{host}/x@{digest}")].into(), kept.size));
    let changes = node.store.changes();
    node.store.touch(&kept.digest);
    assert!(!node.store.remove(&kept.digest, kept.used).await.unwrap(), "it was used after the decision");
    let [kept] = node.store.list().unwrap().try_into().unwrap();
    assert!(node.store.remove(&kept.digest, kept.used).await.unwrap());
    assert_ne!(node.store.changes(), changes);
    assert_eq!(node.store.list().unwrap(), []);
    assert!(!node.pull(&name).await.unwrap().already_present);
}
