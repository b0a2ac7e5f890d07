//! Tests the parts of the file system that a container sees.

use std::os::unix::fs::symlink;

use super::*;

fn view(private: &Path, mounts: &[(&Path, &str)], image: Option<&Path>) -> ContainerFiles {
    let mount = |&(host, guest): &(&Path, &str)| Mount {
        host: host.to_owned(),
        below: PathBuf::new(),
        guest: guest.to_owned(),
        read_only: false,
        volume: Some("v".to_owned()),
        is_persistent: false,
    };
    let own = ["/etc/hosts", "/etc/hostname", "/dev/termination-log"].map(|path| (path.to_owned(), String::new()));
    let image = image.map(|root| ImageDir { root: root.to_owned(), guest: "/".to_owned() });
    ContainerFiles::new(private, mounts.iter().map(mount).collect(), own.into(), image.into_iter().collect())
}

#[test]
fn a_container_has_its_own_directories_where_no_volume_is() {
    for (mounted, expected) in [
        ("/data", "/etc:hosts,hostname /dev:termination-log /tmp: /:"),
        ("/etc/hosts", "/etc:hostname /dev:termination-log /tmp: /:"),
        ("/etc", "/dev:termination-log /tmp: /:"),
        ("/tmp/", "/etc:hosts,hostname /dev:termination-log /:"),
        ("/tmp/a", "/etc:hosts,hostname /dev:termination-log /tmp: /:"),
        ("/", ""),
    ] {
        let view = view(Path::new("/private"), &[(Path::new("/host"), mounted)], None);
        let names = |dir: &Scratch| dir.files.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(",");
        let found: Vec<_> = view.scratch.iter().map(|dir| format!("{}:{}", dir.guest, names(dir))).collect();
        assert_eq!(found.join(" "), expected, "{mounted}");
    }
}

#[test]
fn no_path_leads_to_what_the_container_has_besides() {
    for path in ["/../x", "/stores/x", "/./x", "//x"] {
        let view =
            ContainerFiles::new(Path::new("/private"), Vec::new(), vec![(path.into(), String::new())], Vec::new());
        for Scratch { host, .. } in view.scratch {
            let name = host.strip_prefix("/private").unwrap().to_str().unwrap();
            assert!(name.starts_with('=') && !name.contains('/'), "{path}: {name}");
        }
    }
}

#[test]
fn a_protected_container_can_write_its_last_word() {
    for (mounted, expected) in [("/data", vec!["/dev"]), ("/dev/termination-log", vec![])] {
        let mut view = view(Path::new("/private"), &[(Path::new("/host"), mounted)], None);
        view.protect("/dev/termination-log");
        let writable: Vec<_> = view.scratch.iter().filter(|dir| !dir.read_only).map(|dir| &dir.guest).collect();
        assert_eq!(writable, expected);
    }
}

#[test]
fn a_program_is_found_as_its_guest_sees_it() {
    let dir = tempfile::tempdir().unwrap();
    let [private, volume, image] = ["private", "volume", "image"].map(|name| dir.path().join(name));
    for (dir, name) in [(&image, "a"), (&image, "b"), (&private.join(encode("/")), "b")] {
        fs::create_dir_all(dir).unwrap();
        fs::write(dir.join(name), dir.file_name().unwrap().as_encoded_bytes()).unwrap();
    }
    fs::create_dir(&volume).unwrap();
    symlink("../a", volume.join("link")).unwrap();
    symlink("/etc/passwd", volume.join("out")).unwrap();
    let view = view(&private, &[(&volume, "/data")], Some(&image));
    for (path, expected) in
        [("/a", Some("image")), ("/b", Some("=%2F")), ("/data/link", Some("image")), ("/data/out", None)]
    {
        assert_eq!(
            view.open(path).and_then(|file| fs::read_to_string(file.path())).ok().as_deref(),
            expected,
            "{path}"
        );
    }
}

#[test]
fn a_message_is_cut_and_links_are_not_followed() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("dev");
    fs::create_dir(&dir).unwrap();
    fs::write(root.path().join("secret"), "secret").unwrap();
    let view = view(root.path(), &[(&dir, "/dev")], None);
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
