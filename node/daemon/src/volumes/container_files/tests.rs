//! Tests of container file systems.

use super::*;

fn own() -> Vec<(String, String)> {
    [("/etc/hosts", "h"), ("/etc/hostname", "n"), ("/dev/termination-log", "")]
        .map(|(path, content)| (path.to_owned(), content.to_owned()))
        .into()
}

fn mount(host: &Path, guest: &str, read_only: bool) -> Mount {
    Mount {
        host: host.to_owned(),
        below: PathBuf::new(),
        guest: guest.to_owned(),
        read_only,
        volume: None,
        is_persistent: false,
    }
}

fn merged(root: &Path) -> ImageDir {
    ImageDir { root: root.to_owned(), guest: "/".to_owned(), is_writable: false }
}

/// Where the guest sees directories of the container's own, and the files in them.
fn scratch(view: &ContainerFiles) -> Vec<String> {
    let names = |s: &Scratch| s.files.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(",");
    view.scratch.iter().map(|s| format!("{}: {}", s.guest, names(s))).collect()
}

#[test]
fn a_file_is_mounted_by_a_directory_of_its_own_and_writes_reach_it() {
    let root = tempfile::tempdir().unwrap();
    let (volume, own_dir) = (root.path().join("v"), root.path().join("p"));
    fs::create_dir(&volume).unwrap();
    for name in ["a", "b"] {
        fs::write(volume.join(name), name).unwrap();
    }
    let (a, b) = (volume.join("a"), volume.join("b"));
    let mounted = vec![mount(&a, "/etc/a.conf", false), mount(&b, "/etc/b.conf", true), mount(&volume, "/v", true)];
    let view = ContainerFiles::make(&own_dir.clone().into(), mounted.clone(), own(), &[]).unwrap();
    let guests: Vec<_> = view.mounts.iter().map(|m| (m.guest.as_str(), m.read_only)).collect();
    assert_eq!(guests, [("/v", true), ("/etc", false)]);
    assert_eq!(scratch(&view), ["/dev: termination-log", "/tmp: "], "the others went to the mounted files");
    let etc = &view.mounts[1].host;
    fs::write(etc.join("a.conf"), "new").unwrap();
    fs::write(etc.join("b.conf"), "new").unwrap();
    assert_eq!(fs::read_to_string(&a).unwrap(), "new");
    assert_eq!(fs::read_to_string(&b).unwrap(), "b", "a read-only one is out of reach");
    assert_eq!(fs::read_to_string(etc.join("hosts")).unwrap(), "h");
    // Another command in the same container sees what is there.
    ContainerFiles::make(&own_dir.clone().into(), mounted, own(), &[]).unwrap();
    assert_eq!(fs::read_to_string(etc.join("b.conf")).unwrap(), "new");
}

/// A second command in a container finds files gone, and links of the guest in their place.
#[test]
fn nothing_is_written_through_links_of_a_guest() {
    let root = tempfile::tempdir().unwrap();
    let file = root.path().join("f");
    fs::write(&file, "").unwrap();
    let mounted = vec![mount(&file, "/etc/a", true), mount(&file, "/etc/b", false)];
    let make = || ContainerFiles::make(&root.path().join("p").into(), mounted.clone(), own(), &[]).unwrap();
    let etc = make().mounts[0].host.clone();
    for name in ["a", "b", "hosts"] {
        fs::remove_file(etc.join(name)).unwrap();
        symlink(format!("../../out-{name}"), etc.join(name)).unwrap();
    }
    make();
    let mut left: Vec<_> = fs::read_dir(root.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    left.sort();
    assert_eq!(left, ["f", "p"]);
}

#[test]
fn no_path_leads_to_what_the_container_has_besides() {
    let private = Path::new("/p");
    for path in ["../x", "./x", "..", "stores/x", "state/x", "/etc/../x"] {
        let view =
            ContainerFiles::make(&private.to_owned().into(), Vec::new(), vec![(path.to_owned(), String::new())], &[]);
        for Scratch { host, .. } in view.unwrap().scratch {
            let below = host.strip_prefix(private).unwrap().components();
            let names: Vec<_> = below.map(|part| part.as_os_str().to_str().unwrap()).collect();
            let own = matches!(names[..], [name] if !["..", "stores", "state"].contains(&name));
            assert!(own, "{path}: {names:?}");
        }
    }
}

#[test]
fn a_file_does_not_go_into_another_volume() {
    let root = tempfile::tempdir().unwrap();
    let file = root.path().join("f");
    fs::write(&file, "").unwrap();
    let mounted = vec![mount(root.path(), "/etc/app/", false), mount(&file, "/etc/app/x", false)];
    let error = ContainerFiles::make(&root.path().join("p").into(), mounted, Vec::new(), &[]).unwrap_err().to_string();
    assert!(error.contains("`/etc/app/x`") && error.contains("`/etc/app/`"), "{error}");
}

#[test]
fn what_lies_in_a_volume_is_the_volumes() {
    let root = tempfile::tempdir().unwrap();
    let view = ContainerFiles::make(&root.path().join("p").into(), vec![mount(root.path(), "/dev", false)], own(), &[])
        .unwrap();
    assert_eq!(scratch(&view), ["/etc: hosts,hostname", "/tmp: "]);
    let message = view.locate("/dev/termination-log").unwrap();
    fs::write(root.path().join("termination-log"), "bye").unwrap();
    assert_eq!(message.read_end(), "bye");
    assert!(view.locate("/srv/x").is_none());
}

#[test]
fn every_container_can_write_to_tmp_unless_a_volume_is_there() {
    let root = tempfile::tempdir().unwrap();
    let file = root.path().join("f");
    fs::write(&file, "").unwrap();
    for (at, (host, guest), message, expected) in [
        ("nothing", (root.path(), "/data"), "/x", &["/: x", "/tmp: "][..]),
        ("a volume", (root.path(), "/tmp/"), "/x", &["/: x"]),
        ("all", (root.path(), "/"), "/x", &[]),
        ("a part", (root.path(), "/tmp/cache"), "/x", &["/: x", "/tmp: "]),
        ("a file", (file.as_path(), "/tmp/f"), "/x", &["/: x"]),
        ("its message", (root.path(), "/data"), "/tmp/x", &["/tmp: x"]),
    ] {
        let own = vec![(message.to_owned(), String::new())];
        let view =
            ContainerFiles::make(&root.path().join(at).into(), vec![mount(host, guest, true)], own, &[]).unwrap();
        assert_eq!(scratch(&view), expected, "{at}");
        assert_eq!(view.mounts[0].read_only, at != "a file", "{at}");
    }
}

#[test]
fn the_root_can_be_written_unless_something_is_there() {
    let root = tempfile::tempdir().unwrap();
    for (at, guest, image, expected) in [
        ("nothing", "/data", None, true),
        ("a volume", "/", None, false),
        ("an image", "/data", Some(root.path()), false),
    ] {
        let mounted = vec![mount(root.path(), guest, false)];
        let mut view =
            ContainerFiles::make(&root.path().join(at).into(), mounted, own(), image.map(merged).as_slice()).unwrap();
        view.add_root(&root.path().join(at));
        assert_eq!(view.scratch.iter().any(|own| own.guest == "/" && !own.read_only), expected, "{at}");
        assert!(view.locate("/srv/x").is_some(), "{at}");
    }
}

#[test]
fn a_protected_container_can_write_its_last_word() {
    let root = tempfile::tempdir().unwrap();
    let mut view = ContainerFiles::make(&root.path().to_owned().into(), Vec::new(), own(), &[]).unwrap();
    view.protect("/dev/termination-log");
    let found: Vec<_> = view.scratch.iter().map(|scratch| (scratch.guest.as_str(), scratch.read_only)).collect();
    assert_eq!(found, [("/etc", true), ("/dev", false), ("/tmp", true)]);
    let file = root.path().join("f");
    fs::write(&file, "").unwrap();
    for read_only in [true, false] {
        let private = root.path().join(read_only.to_string()).into();
        let mut view = ContainerFiles::make(&private, vec![mount(&file, "/tmp/f", read_only)], own(), &[]).unwrap();
        view.protect("/dev/termination-log");
        assert_eq!(view.mounts[0].read_only, read_only);
    }
}

#[test]
fn the_image_is_seen_where_nothing_else_is_and_never_written() {
    let root = tempfile::tempdir().unwrap();
    let (image, volume) = (root.path().join("image"), root.path().join("v"));
    for (path, text) in [("etc/hosts", "image"), ("etc/ssl/ca", "ca"), ("srv/conf", "image"), ("srv/lib/x", "x")] {
        fs::create_dir_all(image.join(path).parent().unwrap()).unwrap();
        fs::write(image.join(path), text).unwrap();
    }
    symlink("lib/x", image.join("srv/link")).unwrap();
    fs::create_dir(&volume).unwrap();
    fs::write(volume.join("file"), "volume").unwrap();
    let file = volume.join("file");
    for (at, mounted, path, expected) in [
        ("alone", vec![], "/srv/conf", "image"),
        ("own", vec![], "/etc/hosts", "h"),
        ("beside own", vec![], "/etc/ssl/ca", "ca"),
        ("file", vec![mount(&file, "/srv/conf", true)], "/srv/conf", "volume"),
        ("beside a file", vec![mount(&file, "/srv/conf", true)], "/srv/lib/x", "x"),
        ("by a link", vec![mount(&file, "/srv/conf", true)], "/srv/link", "x"),
        ("beside one to write", vec![mount(&file, "/srv/conf", false)], "/srv/lib/x", "x"),
        ("volume", vec![mount(&volume, "/srv", false)], "/srv/conf", ""),
        ("file in a volume", vec![mount(&volume, "/srv", true), mount(&file, "/srv/lib/y", true)], "/srv/lib/x", ""),
        ("volume at the root", vec![mount(&volume, "/", true)], "/srv/conf", ""),
    ] {
        let private = root.path().join(at);
        let view = ContainerFiles::make(&private.into(), mounted, own(), &[merged(&image)]).unwrap();
        // As the runtime does it.
        for Scratch { host, files, .. } in &view.scratch {
            fs::create_dir_all(host).unwrap();
            for (name, text) in files {
                assert!(!host.join(name).exists(), "{at}: {name}");
                fs::write(host.join(name), text).unwrap();
            }
        }
        assert_eq!(view.locate(path).unwrap().read_end(), expected, "{at}");
        // Whatever a guest can write to is not the image's.
        let written = view.mounts.iter().filter(|mount| !mount.read_only && mount.volume.is_none());
        let hosts = written.map(|mount| &mount.host).chain(view.scratch.iter().map(|scratch| &scratch.host));
        for file in hosts.flat_map(|dir| [dir.join("ssl/ca"), dir.join("lib/x")]).filter(|file| file.exists()) {
            fs::write(file, "changed").unwrap();
        }
        let read = |path: &str| fs::read_to_string(image.join(path)).unwrap();
        assert_eq!((read("etc/ssl/ca").as_str(), read("srv/lib/x").as_str()), ("ca", "x"), "{at}");
    }
}

#[test]
fn each_path_comes_from_its_innermost_layer_and_the_writable_one_is_copied() {
    let root = tempfile::tempdir().unwrap();
    let layers = [("runtime", "/"), ("packages", "/app/lib"), ("own", "/app")].map(|(name, guest)| {
        let dir = root.path().join(name).join(&guest[1..]);
        fs::create_dir_all(&dir).and_then(|()| fs::write(dir.join("x"), name)).unwrap();
        ImageDir { root: root.path().join(name), guest: guest.to_owned(), is_writable: name == "own" }
    });
    let (volume, file) = (root.path().join("v"), root.path().join("v/x"));
    fs::create_dir(&volume).and_then(|()| fs::write(&file, "volume")).unwrap();
    for (at, mounted, expected, is_copied) in [
        ("alone", None, ["runtime", "own", "packages"], true),
        ("file in the root", Some((&file, "/y")), ["runtime", "own", "packages"], true),
        ("file", Some((&file, "/app/y")), ["runtime", "own", "packages"], true),
        ("inner volume", Some((&volume, "/app/lib")), ["runtime", "own", "volume"], true),
        ("outer volume", Some((&volume, "/app")), ["runtime", "volume", ""], false),
    ] {
        let mounted = mounted.map(|(host, guest)| mount(host, guest, true)).into_iter().collect();
        let view = ContainerFiles::make(&root.path().join(at).into(), mounted, own(), &layers).unwrap();
        assert_eq!(["/x", "/app/x", "/app/lib/x"].map(|path| view.locate(path).unwrap().read_end()), expected, "{at}");
        let copy = root.path().join(at).join(encode("/app"));
        assert_eq!((copy.exists(), copy.join("lib").exists()), (is_copied, at == "inner volume"), "{at}");
        if is_copied {
            let modified = |dir: &Path| dir.join("x").metadata().unwrap().modified().unwrap();
            assert_eq!(modified(&copy), modified(&root.path().join("own/app")), "{at}");
            assert!(!view.mounts.iter().any(|mount| mount.host == copy && mount.read_only), "{at}");
            fs::write(copy.join("x"), "changed").unwrap();
        }
    }
}

#[test]
fn a_file_with_several_names_is_copied_once() {
    let root = tempfile::tempdir().unwrap();
    let (layer, private) = (root.path().join("layer"), root.path().join("private"));
    fs::create_dir_all(layer.join("app/inner")).and_then(|()| fs::write(layer.join("app/a"), "a")).unwrap();
    fs::hard_link(layer.join("app/a"), layer.join("app/inner/b")).unwrap();
    let image = [ImageDir { root: layer.clone(), guest: "/app".to_owned(), is_writable: true }];
    ContainerFiles::make(&private.clone().into(), Vec::new(), own(), &image).unwrap();
    let copy = private.join(encode("/app"));
    let [original, first, second] =
        [layer.join("app/a"), copy.join("a"), copy.join("inner/b")].map(|file| file.metadata().unwrap().ino());
    assert!(first == second && first != original);
}

#[test]
fn a_message_is_cut_and_links_are_not_followed() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("dev");
    fs::create_dir(&dir).unwrap();
    fs::write(root.path().join("secret"), "secret").unwrap();
    let view = ContainerFiles { mounts: vec![mount(&dir, "/dev", false)], ..ContainerFiles::default() };
    let read = |path: &str| view.locate(path).unwrap().read_end();
    fs::write(dir.join("long"), format!("{}end", "x".repeat(5000))).unwrap();
    let long = read("/dev/long");
    assert!(long.len() == 4096 && long.ends_with("end"));
    symlink("../secret", dir.join("link")).unwrap();
    symlink("..", dir.join("up")).unwrap();
    for path in ["/dev/link", "/dev/up/secret", "/dev/../secret", "/dev/none", "/dev/up"] {
        assert_eq!(read(path), "", "{path}");
    }
}
