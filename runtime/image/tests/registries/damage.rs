//! Damages stored images, and has the store find and repair that.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use dhow_client::Client;
use dhow_image::{Image, Keyring, PullError, Reference, Registries, Sources, Store, pack, push};
use dhow_runtime_contract::PullPolicy;

use crate::cluster::{get, registry};
use crate::mounted::{WASM, application, write};

/// Verifies everything, and returns the damaged files. A program has an empty path.
fn scrub(store: &Store) -> BTreeSet<PathBuf> {
    store.digests().unwrap().iter().for_each(|digest| store.verify(digest, &mut |_| Ok(())).unwrap());
    store.damaged().into_iter().map(|image| image.file.unwrap_or_default()).collect()
}

async fn repair(store: &Store, client: Option<&Client>) -> Result<(), PullError> {
    let registries = &Registries::default();
    let sources =
        Sources { client, registries, secrets: &Keyring::default(), allow_files: false, had: &BTreeSet::new() };
    let name = store.damaged().pop().map_or_else(|| "web:1".to_owned(), |image| image.name);
    store.repair(&name, sources).await
}

fn flip(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    bytes[0] ^= 1;
    fs::set_permissions(path, fs::Permissions::from_mode(0o644)).and_then(|()| fs::write(path, bytes)).unwrap();
}

/// Pushes and pulls `web:1`, which has `/app/main.js`, and then moves the tag. Returns the image and that file.
async fn pulled(dir: &Path, store: &Store, client: &Client, is_mounted: bool) -> (Image, PathBuf) {
    let project = dir.join("project");
    if is_mounted {
        application(&project, 1, "node_modules");
    } else {
        write(&project, "app.wasm", WASM);
        write(&project, "app/main.js", "first");
    }
    let name = Reference::parse("web:1").unwrap();
    push(client, pack(&project).unwrap(), &name).await.unwrap();
    let image = get(store, "web:1", PullPolicy::IfNotPresent, client, false).await.unwrap();
    write(&project, "app/main.js", "second");
    push(client, pack(&project).unwrap(), &name).await.unwrap();
    let root = image.files.as_ref().map_or_else(|| store.layer(&image.layers[2]), |files| store.files(files));
    (image, root.join("app/main.js"))
}

#[tokio::test]
async fn damage_is_named_and_repaired_from_the_same_digest() {
    for is_mounted in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let (client, _serving) = registry(&dir.path().join("registry")).await;
        let store = Store::open(dir.path().join("images")).unwrap();
        let (image, file) = pulled(dir.path(), &store, &client, is_mounted).await;
        let faults: [(&dyn Fn(), &str); 6] = [
            (&|| flip(&file), "/app/main.js"),
            (&|| fs::remove_file(&file).unwrap(), "/app/main.js"),
            (&|| fs::remove_dir_all(file.parent().unwrap()).unwrap(), "/app"),
            (&|| fs::remove_dir_all(file.ancestors().nth(2).unwrap()).unwrap(), "/"),
            (&|| flip(&image.path), ""),
            (&|| fs::remove_file(&image.path).unwrap(), ""),
        ];
        for (fault, named) in faults {
            fault();
            let found = scrub(&store);
            assert!(found.iter().any(|path| path.starts_with(named)), "{is_mounted} {named}: {found:?}");
            repair(&store, Some(&client)).await.unwrap();
            assert!(store.damaged().is_empty() && scrub(&store).is_empty(), "{is_mounted} {named}");
            assert_eq!([&file, &image.path].map(|path| fs::read_to_string(path).unwrap()), ["first", WASM]);
        }

        // Offline, containers still start. Those that have the file open get the repair too.
        let mut opened = File::open(&file).unwrap();
        flip(&file);
        assert!(!scrub(&store).is_empty() && repair(&store, None).await.is_err() && !store.damaged().is_empty());
        get(&store, "web:1", PullPolicy::Never, &client, false).await.unwrap();
        repair(&store, Some(&client)).await.unwrap();
        let mut text = String::new();
        opened.read_to_string(&mut text).unwrap();
        assert_eq!(text, "first");
    }
}

#[tokio::test]
async fn missing_and_damaged_checksums_are_no_damage_and_are_computed_again() {
    let dir = tempfile::tempdir().unwrap();
    let (client, _serving) = registry(&dir.path().join("registry")).await;
    let store = Store::open(dir.path().join("images")).unwrap();
    let (_, file) = pulled(dir.path(), &store, &client, false).await;
    let folder = store.dir().join("checksums");
    let sums = fs::read_dir(&folder).unwrap().next().unwrap().unwrap().path();
    let faults: [&dyn Fn(); 3] =
        [&|| fs::remove_dir_all(&folder).unwrap(), &|| fs::write(&sums, "").unwrap(), &|| flip(&sums)];
    for fault in faults {
        fault();
        let store = Store::open(store.dir()).unwrap();
        assert!(scrub(&store).is_empty());
        flip(&file);
        assert_eq!(scrub(&store), [PathBuf::from("/app/main.js")].into());
        flip(&file);
        assert!(scrub(&store).is_empty());
    }
}

#[tokio::test]
async fn an_image_is_scrubbed_and_repaired_after_its_tag_has_left_it() {
    let dir = tempfile::tempdir().unwrap();
    let (client, _serving) = registry(&dir.path().join("registry")).await;
    let store = Store::open(dir.path().join("images")).unwrap();
    let (_, file) = pulled(dir.path(), &store, &client, false).await;
    get(&store, "web:1", PullPolicy::Always, &client, false).await.unwrap();
    flip(&file);
    assert_eq!(scrub(&store), BTreeSet::from([PathBuf::from("/app/main.js")]));
    repair(&store, Some(&client)).await.unwrap();
    assert_eq!(fs::read(&file).unwrap(), b"first");
}
