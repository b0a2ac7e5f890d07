//! Tests what a plain directory on Linux cannot judge. `fuzz/src/tree.rs` compares the rest with one.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dhow_runtime_contract::{ImageDir, Mount, Scratch};
use rustix::fs::OFlags;
use rustix::io::Errno;
use tempfile::TempDir;

use super::*;

const CREATE: Open =
    Open { follow: true, create: true, exclusive: false, truncate: true, directory: false, read: false, write: true };

/// Returns a directory with these files, each of which contains its path. `A>B` is a link.
fn node(files: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    for file in files.split(' ') {
        let (name, target) = file.split_once('>').unwrap_or((file, ""));
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        if target.is_empty() { fs::write(path, name) } else { symlink(target, path) }.unwrap();
    }
    dir
}

/// `mounts` has `HOST:GUEST`, with `:ro` if it is read-only.
fn setup(dir: &Path, mounts: &str) -> Setup {
    let mount = |text: &str| {
        let parts: Vec<&str> = text.split(':').collect();
        let host = dir.join(parts[0]);
        let read_only = parts.len() > 2;
        let mount =
            Mount { host, below: "".into(), guest: parts[1].into(), read_only, volume: None, is_persistent: false };
        Root::mount(mount, None).unwrap()
    };
    let hosts = vec![("hosts".to_owned(), "own".to_owned())];
    let own = |guest: &str, files| Scratch {
        host: dir.join(format!("own/={}", &guest[1..])),
        guest: guest.into(),
        files,
        read_only: false,
    };
    Setup {
        mounts: mounts.split_whitespace().map(mount).collect(),
        scratch: vec![own("/etc", hosts), own("/", Vec::new())],
        image: vec![ImageDir { root: dir.join("image"), guest: "/".into() }],
        ..Setup::default()
    }
}

fn errno<T>(result: io::Result<T>) -> Result<T, Errno> {
    result.map_err(|error| Errno::from_io_error(&error).unwrap())
}

fn read(tree: &Tree, base: &Base, path: &str) -> Result<String, Errno> {
    errno(tree.resolve(base, path, Last::Follow).and_then(|place| io::read_to_string(place.reopen(OFlags::RDONLY)?)))
}

fn name(tree: &Tree, path: &str) -> Place {
    tree.resolve(&Base::at("/"), path, Last::Name).unwrap()
}

fn open_dir(tree: &Tree, path: &str) -> Base {
    match tree.open(&mut tree.find(path).unwrap(), Open::default()).unwrap() {
        Opened::Directory { base, .. } => base,
        Opened::File { .. } => panic!("{path} is a file"),
    }
}

#[test]
fn an_opened_directory_confines_paths_but_shows_its_mounts() {
    let dir = node("image/top image/www/page image/www/up>../top image/www/absolute>/www/page v/a v/back>../page");
    let tree = Tree::new(setup(dir.path(), "v:/www/v"));
    let (opened, preopened) = (open_dir(&tree, "/www"), Base::at("/www"));
    for (path, content, is_confined) in [
        ("v/a", "v/a", true),
        ("v/back", "image/www/page", true),
        ("../top", "image/top", false),
        ("../www/page", "image/www/page", false),
        ("up", "image/top", false),
        ("absolute", "image/www/page", false),
        ("/top", "image/top", false),
    ] {
        assert_eq!(read(&tree, &preopened, path).as_deref(), Ok(content), "{path}");
        assert_eq!(
            read(&tree, &opened, path),
            if is_confined { Ok(content.into()) } else { Err(Errno::PERM) },
            "{path}"
        );
    }
}

#[test]
fn an_opened_directory_follows_its_rename() {
    let dir = node("image/top v/d/a");
    let tree = Tree::new(setup(dir.path(), "v:/v"));
    let opened = open_dir(&tree, "/v/d");
    tree.rename(&mut name(&tree, "v/d"), &mut name(&tree, "v/e")).unwrap();
    assert_eq!(read(&tree, &opened, "a").as_deref(), Ok("v/d/a"));
}

#[test]
fn a_volume_at_the_root_is_like_a_directory_of_wasmtime() {
    let dir = node("v/a api/token");
    let api = dir.path().join("api");
    let provided = Some(("/var/api".to_owned(), Box::new(move || Some(api.clone())) as Provider));
    let tree = Tree::new(Setup { provided, scratch: Vec::new(), image: Vec::new(), ..setup(dir.path(), "v:/") });
    let root = Base::at("/");
    assert_eq!(tree.named_directories(), [""]);
    assert_eq!(tree.list(&tree.find("/").unwrap()).unwrap().len(), 1);
    assert_eq!(read(&tree, &root, "var/api/token").as_deref(), Ok("api/token"));
    assert_eq!([read(&tree, &root, "../a"), read(&tree, &root, "/a")], [Err(Errno::PERM), Err(Errno::PERM)]);
}

#[test]
fn mounts_refuse_changes_with_the_errors_of_linux() {
    let dir = node("image/top ro/a ro/d/b v/a single");
    let tree = Tree::new(setup(dir.path(), "ro:/ro:ro v:/mnt/v single:/single"));
    let at = |path| name(&tree, path);
    for (result, expected) in [
        (tree.open(&mut at("ro/a"), CREATE).map(drop), Errno::ROFS),
        (tree.open(&mut at("ro/new"), CREATE).map(drop), Errno::ROFS),
        (tree.open(&mut at("ro/none/new"), CREATE).map(drop), Errno::NOENT),
        (tree.create_dir(&at("ro/d")), Errno::EXIST),
        (tree.create_dir(&at("ro/e")), Errno::ROFS),
        (tree.remove_file(&mut at("ro/a")), Errno::ROFS),
        (tree.remove_dir(&mut at("ro/none")), Errno::ROFS),
        (tree.set_times(&mut at("ro/a"), Default::default()), Errno::ROFS),
        (tree.rename(&mut at("ro/a"), &mut at("ro/b")), Errno::ROFS),
        (tree.rename(&mut at("ro/a"), &mut at("mnt/v/b")), Errno::XDEV),
        (tree.link(&mut at("ro/a"), &at("mnt/v/b")), Errno::XDEV),
        (tree.link(&mut at("single"), &at("mnt/v/b")), Errno::XDEV),
        (tree.remove_dir(&mut at("mnt/v")), Errno::BUSY),
        (tree.remove_dir(&mut tree.resolve(&Base::at("/mnt/v"), ".", Last::Name).unwrap()), Errno::BUSY),
        (tree.remove_dir(&mut at("mnt")), Errno::NOTEMPTY),
        (tree.remove_file(&mut at("single")), Errno::BUSY),
        (tree.rename(&mut at("top"), &mut at("single")), Errno::BUSY),
        (tree.rename(&mut at("mnt"), &mut at("other")), Errno::BUSY),
    ] {
        assert_eq!(errno(result), Err(expected));
    }
}

#[test]
fn a_link_of_the_image_on_the_way_to_a_mount_keeps_its_meaning() {
    let dir = node("image/run/pid image/var/run>../run image/etc>nowhere v/token");
    let tree = Tree::new(setup(dir.path(), "v:/var/run/secrets"));
    for (path, content) in
        [("var/run/secrets/token", "v/token"), ("var/run/pid", "image/run/pid"), ("etc/hosts", "own")]
    {
        assert_eq!(read(&tree, &Base::at("/"), path).as_deref(), Ok(content));
    }
}

#[test]
fn the_layer_is_made_when_needed_and_shared_only_by_its_container() {
    let dir = node("image/d/a image/etc/hosts");
    let layer = Arc::<Layer>::default();
    let [tree, command] = [(); 2].map(|()| Tree::new(Setup { layer: layer.clone(), ..setup(dir.path(), "") }));
    let root = Base::at("/");
    let id = tree.status(&name(&tree, "d")).unwrap().id;
    assert!(read(&tree, &root, "d/a").is_ok() && !dir.path().join("own").exists());
    tree.open(&mut name(&tree, "d/b"), CREATE).unwrap();
    assert_eq!(tree.status(&name(&tree, "d")).unwrap().id, id);
    for path in ["d/a", "etc/hosts"] {
        tree.remove_file(&mut name(&tree, path)).unwrap();
        assert_eq!(read(&command, &root, path), Err(Errno::NOENT));
    }
    assert!(read(&Tree::new(setup(dir.path(), "")), &root, "d/a").is_ok());
}

#[test]
fn a_link_that_is_swapped_during_calls_never_leads_out() {
    let dir = node("image/top v/d/file outside/file");
    let tree = Tree::new(setup(dir.path(), "v:/v"));
    let (swapped, link) = (dir.path().join("v/d"), dir.path().join("v/link"));
    symlink(dir.path().join("outside"), &link).unwrap();
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                let (cwd, exchange) = (rustix::fs::CWD, rustix::fs::RenameFlags::EXCHANGE);
                rustix::fs::renameat_with(cwd, &swapped, cwd, &link, exchange).unwrap();
            }
        });
        let leaks = (0..5000).filter(|_| {
            let _created = tree.find("/v/d/new").and_then(|mut place| tree.open(&mut place, CREATE));
            read(&tree, &Base::at("/"), "v/d/file").is_ok_and(|text| text != "v/d/file")
        });
        let leaks = leaks.count();
        is_done.store(true, Ordering::Relaxed);
        assert_eq!(leaks, 0);
    });
    assert!(!dir.path().join("outside/new").exists());
}

#[test]
fn the_work_of_one_path_has_a_limit() {
    let dir = node("image/top v/loop>loop");
    let deep = "d/".repeat(1000);
    fs::create_dir_all(dir.path().join("v").join(&deep)).unwrap();
    symlink("x/../".repeat(800) + "again", dir.path().join("v").join(&deep).join("again")).unwrap();
    fs::create_dir(dir.path().join("v").join(&deep).join("x")).unwrap();
    let tree = Tree::new(setup(dir.path(), "v:/v"));
    for (path, expected) in [
        ("v/loop".to_owned(), Errno::LOOP),
        (format!("v/{deep}again"), Errno::LOOP),
        ("a/".repeat(2048), Errno::NAMETOOLONG),
    ] {
        assert_eq!(read(&tree, &Base::at("/"), &path), Err(expected));
    }
}

#[test]
fn a_kernel_without_openat2_follows_no_link_either() {
    let dir = node("d/file link>d");
    let top = fs::File::open(dir.path()).unwrap();
    for (path, expected) in
        [("d/file", Ok(())), ("link", Ok(())), ("link/file", Err(Errno::NOTDIR)), ("d/none", Err(Errno::NOENT))]
    {
        assert_eq!(lookup::pin_by_steps(&top, path).map(drop), expected, "{path}");
    }
}
