//! Packs and pulls interpreted applications, whose layers are shared.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::SystemTime;

use dhow_image::{Reference, Store, pack, push};
use dhow_runtime_contract::PullPolicy;
use serde_json::json;

use crate::cluster::{get, registry};

pub(crate) const WASM: &str = "\0asm\x0d\0\x01\0";

pub(crate) fn write(dir: &Path, path: &str, text: &str) {
    let path = dir.join(path);
    fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(path, text)).unwrap();
}

pub(crate) fn application(dir: &Path, version: u32, packages_at: &str) {
    let description = json!({
        "version": version, "runtime": "runtime", "name": "node", "args": ["main.js"],
        "dependencies": {packages_at: "packages"},
    });
    write(dir, "dhow-image.json", &description.to_string());
    for (path, text) in [("runtime/app.wasm", WASM), ("packages/a/index.js", "a"), ("app/main.js", "first")] {
        write(dir, path, text);
    }
}

#[tokio::test]
async fn an_unchanged_layer_is_compressed_downloaded_and_unpacked_once() {
    let dir = tempfile::tempdir().unwrap();
    let (app, images) = (dir.path().join("project"), dir.path().join("images"));
    let (client, _serving) = registry(&dir.path().join("registry")).await;
    let publish = async |name| push(&client, pack(&app).unwrap(), &Reference::parse(name).unwrap()).await.unwrap();
    let pull = async |store: &Store, name| get(store, name, PullPolicy::IfNotPresent, &client, false).await.unwrap();
    let cached = || ["cache/0", "cache/1"].map(|file| app.join(file).metadata().unwrap().ino());
    application(&app, 1, "node_modules");
    publish("dhow-dev/web:1").await;
    let (first, before) = (pull(&Store::open(&images).unwrap(), "dhow-dev/web:1").await, cached());
    write(&app, "app/main.js", "second");
    publish("dhow-dev/web:2").await;
    assert_eq!(cached(), before);

    // A damaged program is fetched again.
    fs::remove_file(&first.path).and_then(|()| fs::write(&first.path, "damaged")).unwrap();
    let store = Store::open(&images).unwrap();
    assert_eq!(fs::read_to_string(pull(&store, "dhow-dev/web:1").await.path).unwrap(), WASM);

    // The shared layers outlive their only image, and the registry is not asked for them.
    let own = first.digests().last().unwrap();
    assert!(store.remove(own, SystemTime::now()).await.unwrap());
    assert!(store.images().is_empty() && !store.layer(&first.layers[2]).exists());
    let manifest = client.get("/v2/dhow-dev/web/manifests/2").await.unwrap();
    for layer in 0..2 {
        let hex = manifest["layers"][layer]["digest"].as_str().unwrap().trim_start_matches("sha256:");
        let blobs = glob::glob(&format!("{}/registry/**/*{hex}", dir.path().display())).unwrap();
        assert!(blobs.flatten().filter(|blob| fs::remove_file(blob).is_ok()).count() > 0);
    }
    let second = pull(&store, "dhow-dev/web:2").await;
    assert_eq!((&second.layers[..2], &second.commands["node"]), (&first.layers[..2], &first.digest));
    let file = |layer: usize, path| store.layer(&second.layers[layer]).join(path);
    assert_eq!(fs::read_to_string(file(1, "app/node_modules/a/index.js")).unwrap(), "a");
    assert_eq!(fs::read_to_string(file(2, "app/main.js")).unwrap(), "second");
    assert!(file(2, "app/main.js").metadata().unwrap().mtime() >= app.metadata().unwrap().mtime());

    // The end of `dhow dev` leaves the runtime and its program.
    for digest in store.development_only() {
        assert!(store.remove(&digest, SystemTime::now()).await.unwrap());
    }
    assert_eq!([0, 1, 2].map(|layer| file(layer, "").exists()), [true, false, false]);
    assert_eq!(store.list().unwrap().len(), 2);
}

#[test]
fn an_application_that_nodes_would_refuse_is_not_packed() {
    for (version, packages_at, bytes, expected) in [
        (2, "lib", 0, "its version is 2"),
        (1, "../lib", 0, "`../lib` is not a plain relative path"),
        (1, "lib", 1 << 30, "1025 MiB of files, mostly in `/app/lib`; the limit is 1024"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        application(dir.path(), version, packages_at);
        fs::File::create(dir.path().join("packages/large")).unwrap().set_len(bytes).unwrap();
        let message = dhow_types::Chain(&pack(dir.path()).unwrap_err()).to_string();
        assert!(message.contains(expected), "{message}");
    }
}
