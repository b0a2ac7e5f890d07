//! Tests layer extraction and the rejection of invalid layers.

use std::os::unix::fs::MetadataExt;

use super::*;
use dhow_types::ColdSort as _;
use flate2::Compression;
use flate2::write::GzEncoder;

/// Compressed by gzip and by zstd in turns.
fn layer(dir: &Path, number: usize, files: &[(&str, &[u8])]) -> PathBuf {
    let path = dir.join(number.to_string());
    let file = File::create(&path).unwrap();
    let out: Box<dyn Write> = match number % 2 {
        0 => Box::new(GzEncoder::new(file, Compression::fast())),
        _ => Box::new(zstd::Encoder::new(file, 1).unwrap().auto_finish()),
    };
    let mut archive = tar::Builder::new(out);
    for (name, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o644);
        archive.append_data(&mut header, name, *bytes).unwrap();
    }
    // What is left is written when the compressor is dropped.
    drop(archive.into_inner().unwrap());
    path
}

fn program(layers: &[&[(&str, &[u8])]], wanted: Option<&str>) -> Result<Vec<u8>, String> {
    let dir = tempfile::tempdir().unwrap();
    let layers: Vec<_> = layers.iter().enumerate().map(|(n, files)| layer(dir.path(), n, files)).collect();
    match Archive::open(layers, LIMITS).and_then(|mut archive| archive.extract(wanted, dir.path())) {
        Ok(Extracted { path, digest, size }) => {
            let bytes = std::fs::read(path).unwrap();
            assert_eq!((crate::manifest::digest_of(&bytes), bytes.len() as u64), (digest, size));
            Ok(bytes)
        }
        Err(ArchiveError::Image(why) | ArchiveError::NoProgram(why)) => Err(why),
        Err(ArchiveError::Io(error)) => Err(format!("I/O: {error}")),
    }
}

#[test]
fn the_file_that_is_seen_from_above_is_taken() {
    let (a, b): (&[u8], &[u8]) = (b"\0asm a", b"\0asm b");
    for (layers, wanted, expected) in [
        (&[&[("app.wasm", a)][..]][..], Some("app.wasm"), Ok(a)),
        (&[&[("app.wasm", a)]], Some("app"), Ok(a)),
        (&[&[("./srv/app.wasm", a), ("data", b)]], None, Ok(a)),
        (&[&[("app.wasm", a)], &[("app.wasm", b)]], Some("app.wasm"), Ok(b)),
        (&[&[("app", a)]], Some("app"), Ok(a)),
        (&[&[("app.wasm", a)], &[(".wh.app.wasm", b""), ("b.wasm", b)]], None, Ok(b)),
        (&[&[("x/app.wasm", a)], &[(".wh.x", b"")]], Some("x/app.wasm"), Err("has no `.wasm` file")),
        (&[&[("x/app.wasm", a)], &[("x/.wh..wh..opq", b"")]], None, Err("has no `.wasm` file")),
        (&[&[("x/app.wasm", a)], &[("x/.wh..wh..opq", b""), ("x/b.wasm", b)]], None, Ok(b)),
        (
            &[&[("a.wasm", a), ("b.wasm", b)]],
            None,
            Err("specifies no entry point; its programs are `/a.wasm`, `/b.wasm`"),
        ),
        (&[&[("a.wasm", a)]], Some("bin/sh"), Err("the entry point `/bin/sh`, which it does not contain")),
        (&[&[("bin/sh", a)]], None, Err("Linux container images are not supported")),
    ] {
        let found = program(layers, wanted);
        match expected {
            Ok(bytes) => assert_eq!(found.as_deref(), Ok(bytes), "{layers:?}"),
            Err(part) => assert!(found.as_ref().is_err_and(|why| why.contains(part)), "{layers:?}: {found:?}"),
        }
    }
}

#[test]
fn bombs_and_other_archives_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let why = |path: &PathBuf, limits: Limits| {
        let archive = Archive::open(vec![path.clone()], limits);
        match archive.and_then(|mut archive| archive.extract(None, dir.path())) {
            Err(ArchiveError::Image(why) | ArchiveError::NoProgram(why)) => why,
            _ => panic!("accepted"),
        }
    };
    let bomb = layer(dir.path(), 0, &[("app.wasm", &vec![0; 2 << 20])]);
    assert!(std::fs::metadata(&bomb).unwrap().len() < 100 << 10);
    let limits = |program_bytes, unpacked_bytes| Limits { program_bytes, unpacked_bytes };
    for (limits, part) in [
        (limits(1 << 20, 4 << 20), "its program is larger than 1048576 bytes"),
        (limits(4 << 20, 1 << 20), "unpacks to more than 1048576 bytes"),
    ] {
        let why = why(&bomb, limits);
        assert!(why.contains(part), "{why}");
    }
    let named = dir.path().join("named");
    let mut archive = tar::Builder::new(File::create(&named).unwrap());
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(EntryType::GNULongName);
    header.set_size(HEADER_BYTES_MAX + 1);
    let name = vec![b'x'; HEADER_BYTES_MAX as usize + 1];
    archive.append_data(&mut header, "././@LongLink", &name[..]).unwrap();
    archive.into_inner().unwrap();
    assert_eq!(why(&named, LIMITS), "it has a header of 1048577 bytes");
    // What one reading takes for the content of a file is a header to the other.
    let two = dir.path().join("two");
    let mut archive = tar::Builder::new(File::create(&two).unwrap());
    archive.append_pax_extensions([("size", &b"0"[..])]).unwrap();
    let mut header = tar::Header::new_ustar();
    header.set_size(512);
    archive.append_data(&mut header, "app.wasm", &[0; 512][..]).unwrap();
    archive.into_inner().unwrap();
    assert_eq!(why(&two, LIMITS), "its headers specify two different sizes for a file");
    let sparse = dir.path().join("sparse");
    let mut archive = tar::Builder::new(File::create(&sparse).unwrap());
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(EntryType::GNUSparse);
    header.set_size(0);
    archive.append_data(&mut header, "app.wasm", io::empty()).unwrap();
    archive.into_inner().unwrap();
    assert!(why(&sparse, LIMITS).contains("it has a sparse file"));
    let zstd = dir.path().join("zstd");
    let mut greedy = zstd::Encoder::new(File::create(&zstd).unwrap(), 1).unwrap();
    greedy.window_log(ZSTD_WINDOW_LOG_MAX + 1).unwrap();
    greedy.write_all(&vec![0; 1 << 20]).unwrap();
    greedy.finish().unwrap();
    assert!(why(&zstd, LIMITS).contains("too much memory"), "{}", why(&zstd, LIMITS));
    let text = dir.path().join("text");
    std::fs::write(&text, vec![b'x'; 2000]).unwrap();
    assert!(why(&text, LIMITS).contains("unpacking a layer failed"));
}

/// A layer of files `name=text`, directories `name/`, links `name->target`, hard links `name=>file` and pipes `name|`. Names
/// are written as they are: a library would refuse some.
fn written(dir: &Path, number: usize, entries: &[&str]) -> PathBuf {
    let path = dir.join(number.to_string());
    let mut archive = tar::Builder::new(File::create(&path).unwrap());
    for entry in entries {
        let (name, kind, rest) = None
            .or_else(|| entry.split_once("->").map(|(name, target)| (name, EntryType::Symlink, target)))
            .or_else(|| entry.split_once("=>").map(|(name, target)| (name, EntryType::Link, target)))
            .or_else(|| entry.split_once('=').map(|(name, text)| (name, EntryType::Regular, text)))
            .or_else(|| entry.strip_suffix('|').map(|name| (name, EntryType::Fifo, "")))
            .unwrap_or((*entry, EntryType::Directory, ""));
        let mut header = tar::Header::new_gnu();
        let text = if kind.is_file() { rest } else { "" };
        let old = header.as_old_mut();
        old.name[..name.len()].copy_from_slice(name.as_bytes());
        if !kind.is_file() {
            old.linkname[..rest.len()].copy_from_slice(rest.as_bytes());
        }
        header.set_entry_type(kind);
        header.set_size(text.len() as u64);
        header.set_mode(0o6755);
        header.set_mtime(1_000_000_000);
        header.set_cksum();
        archive.append(&header, text.as_bytes()).unwrap();
    }
    archive.into_inner().unwrap();
    path
}

/// What lies in a directory, in the same form, links not followed.
fn listed(root: &Path, below: &str, found: &mut Vec<String>) {
    let mut entries: Vec<_> = fs::read_dir(root.join(below)).unwrap().map(Result::unwrap).collect();
    entries.cold_sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let path = format!("{below}{}", entry.file_name().to_str().unwrap());
        let meta = entry.metadata().unwrap();
        if meta.is_dir() {
            found.push(format!("{path}/"));
            listed(root, &format!("{path}/"), found);
        } else if meta.is_symlink() {
            found.push(format!("{path}->{}", fs::read_link(entry.path()).unwrap().display()));
        } else {
            assert_eq!(meta.mode() & 0o7333, 0, "{path} is no program of the node, and nobody writes to it");
            found.push(format!("{path}={}", fs::read_to_string(entry.path()).unwrap()));
        }
    }
}

#[test]
fn everything_that_is_seen_from_above_is_unpacked_and_nothing_outside() {
    for (layers, expected) in [
        (&[&["a=1", "b=1", "empty/"][..], &["b=22"]][..], &["a=1", "b=22", "empty/"][..]),
        // What a layer takes away from those below.
        (&[&["a=1", "d/", "d/x=1", "d/y=1"], &[".wh.a", "d/.wh.x"]], &["d/", "d/y=1"]),
        (&[&["d/x=1", "d/e/y=1"], &["d/.wh..wh..opq", "d/z=2"]], &["d/", "d/z=2"]),
        // Files in the place of directories, and the other way round.
        (&[&["a=1", "b/c=1"], &["a/x=2", "b=2"]], &["a/", "a/x=2", "b=2"]),
        (&[&["a=1", "a/x=1"]], &["a=1"]),
        // Links are as a sandbox follows them, and those that lead out are gone.
        (
            &[&["d/f=1", "in->d/f", "d/up->../in", "d/root->/d/f", "out->../x", "d/out->../../x", "d/far->e/../../.."]],
            &["d/", "d/f=1", "d/root->./../d/f", "d/up->../in", "in->d/f"],
        ),
        // The same file by another name, also when the first one is taken away or replaced.
        (&[&["f=1", "g=1", "h=>f", "i=>g"], &[".wh.f", "g=2"]], &["g=2", "h=1", "i=1"]),
        // Devices and pipes hide what was there.
        (&[&["p=1", "q=1"], &["p|"]], &["q=1"]),
        // Names that want to get out.
        (
            &[&["../../up=1", "/etc/abs=1", "a/../../b=1", "..=1", "./c=1"]],
            &["b=1", "c=1", "etc/", "etc/abs=1", "up=1"],
        ),
        (&[&["l->/tmp", "l/x=1"]], &["l->./tmp"]),
        (&[&["l->..", "m->d"], &["l/x=1", "m/x=1"]], &["l/", "l/x=1", "m/", "m/x=1"]),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let program = written(dir.path(), 0, &["srv/", "srv/app.wasm=\0asm"]);
        let others = layers.iter().enumerate().map(|(n, entries)| written(dir.path(), n + 1, entries));
        let mut archive = Archive::open([program].into_iter().chain(others).collect(), LIMITS).unwrap();
        assert!(archive.has_more(), "{layers:?}");
        let taken = archive.extract(None, dir.path()).unwrap();
        let root = dir.path().join("root");
        archive.unpack(&taken.path, &root).unwrap();
        // The program is there without taking more of the disk.
        let [stored, seen] = [&taken.path, &root.join("srv/app.wasm")].map(|path| fs::metadata(path).unwrap().ino());
        assert_eq!(stored, seen);
        fs::remove_dir_all(root.join("srv")).unwrap();
        let mut found = Vec::new();
        listed(&root, "", &mut found);
        assert_eq!(found, expected, "{layers:?}");
    }
}

#[test]
fn a_file_with_two_names_is_written_once_and_keeps_its_time() {
    let dir = tempfile::tempdir().unwrap();
    let layer = written(dir.path(), 0, &["app.wasm=x", "f=12345", "g=>f", "app=>app.wasm"]);
    let mut archive = Archive::open(vec![layer], LIMITS).unwrap();
    let (taken, root) = (archive.extract(None, dir.path()).unwrap(), dir.path().join("root"));
    assert_eq!(archive.unpack(&taken.path, &root).unwrap(), 5, "the program is there already");
    let [f, g] = ["f", "g"].map(|name| fs::metadata(root.join(name)).unwrap());
    assert_eq!((f.ino(), f.mtime()), (g.ino(), 1_000_000_000));
}

#[test]
fn an_image_of_a_program_alone_has_nothing_more() {
    let dir = tempfile::tempdir().unwrap();
    for (entries, more) in [
        (&["app.wasm=x"][..], false),
        (&["srv/", "srv/app.wasm=x", "empty/", "pipe|", "out->../x"], false),
        (&["app.wasm=x", "y="], true),
        (&["app.wasm=x", "app->app.wasm"], true),
    ] {
        let archive = Archive::open(vec![written(dir.path(), 0, entries)], LIMITS).unwrap();
        assert_eq!(archive.has_more(), more, "{entries:?}");
    }
}

#[test]
fn files_that_cannot_be_made_are_the_images_fault() {
    let dir = tempfile::tempdir().unwrap();
    let (deep, long) = (format!("{}x", "d/".repeat(DEPTH_MAX + 1)), "x".repeat(300));
    let named = |number: usize, name: &str| layer(dir.path(), number, &[("app.wasm", b"x"), (name, b"")]);
    let many: Vec<_> = (0..FILES_MAX / 100 + 1).map(|n| format!("{n}/{}x", "d/".repeat(99))).collect();
    let many: Vec<(&str, &[u8])> = many.iter().map(|name| (name.as_str(), &b""[..])).collect();
    // Each of them is as long as a header may be.
    let names: Vec<_> = (10..30).map(|n| format!("{n}{}", "x".repeat(HEADER_BYTES_MAX as usize - 3))).collect();
    let names: Vec<(&str, &[u8])> = names.iter().map(|name| (name.as_str(), &b""[..])).collect();
    for (number, layer, part) in [
        (0, named(0, &deep), "it has a file nested more than 128 directories deep"),
        (1, named(1, &long), "it has a file with an invalid name"),
        (2, written(dir.path(), 2, &["app.wasm=x", "h=>none"]), "the file `none` is missing from its layer"),
        (3, layer(dir.path(), 3, &[&many[..], &[("app.wasm", b"x")]].concat()), "it has more than 100000 directories"),
        (4, layer(dir.path(), 4, &names), "its file names total more than 16777216 bytes"),
    ] {
        let root = dir.path().join(format!("root{number}"));
        let unpacked = Archive::open(vec![layer], LIMITS).and_then(|mut archive| {
            let taken = archive.extract(None, dir.path())?;
            archive.unpack(&taken.path, &root)
        });
        match unpacked {
            Err(ArchiveError::Image(why)) => assert!(why.contains(part), "{why}"),
            _ => panic!("not refused: {part}"),
        }
    }
}
