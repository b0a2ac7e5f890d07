//! Damages each kind of file of a control node, and follows the guide to a whole cluster. `e2e/data_directory.rs` does
//! the same for an agent.

use crate::harness::eventually;
use crate::machine::{Machine, form, three};
use std::fs;
use std::path::{Path, PathBuf};

#[derive(Clone, Copy, Debug)]
enum Damage {
    Flipped,
    Truncated,
    Empty,
    Missing,
}

const DAMAGES: [Damage; 4] = [Damage::Flipped, Damage::Truncated, Damage::Empty, Damage::Missing];

impl Damage {
    fn apply(self, file: &Path) {
        let mut bytes = fs::read(file).unwrap();
        // The files of the store are padded with zeros.
        let middle = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) / 2;
        match self {
            Self::Flipped => bytes.iter_mut().skip(middle).take(1).for_each(|byte| *byte ^= 1),
            Self::Truncated => bytes.truncate(middle),
            Self::Empty => bytes.clear(),
            Self::Missing => return fs::remove_file(file).unwrap(),
        }
        fs::write(file, bytes).unwrap();
    }
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

#[test]
fn a_single_control_node_repairs_and_names_its_small_files() {
    let dir = tempfile::tempdir().unwrap();
    let mut a = Machine::server(dir.path(), "a", &[]).started();
    a.write("kept");
    let server = a.data.join("server");
    let originals = ["member.json", "pki/ca.crt", "pki/ca.key", "pki/ca.json", "pki/server.key", "pki/encryption.key"];
    let originals = originals.map(|name| server.join(name));
    let copies = originals.clone().map(|file| file.with_added_extension("copy"));
    assert_eq!(files_below(&server.join("pki")).len(), 10, "a new file needs a case");
    // Only the files of the CA can lose both forms, because the store has their content.
    let derived = [&originals[1..4], &copies[1..4]].concat();
    for damage in DAMAGES {
        for files in [&originals[..], &copies, &derived] {
            a.kill();
            let before: Vec<_> = originals[1..].iter().map(|file| fs::read(file).unwrap()).collect();
            files.iter().for_each(|file| damage.apply(file));
            damage.apply(&a.kubeconfig());
            a.start();
            a.has("kept");
            let (log, after) = (a.log(), originals[1..].iter().map(|file| fs::read(file).unwrap()));
            assert!(after.eq(before), "{damage:?} {files:?}");
            let named = files.iter().filter(|file| log.contains(file.to_str().unwrap())).count();
            assert!(named >= if files == derived { 2 } else { 6 }, "{damage:?}: {log}");
        }
    }
}

#[test]
fn a_control_node_with_a_damaged_store_or_registry_is_rebuilt_from_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let [a, b, mut c] = form(three(dir.path()));
    a.push_image(0);
    let backup = dir.path().join("backup").display().to_string();
    for damage in DAMAGES {
        for folder in ["store/wal", "store", "registry"] {
            let name = format!("{damage:?}-{}", folder.replace('/', "-")).to_lowercase();
            c.write(&name);
            c.kill();
            let mut files = files_below(&c.data.join("server").join(folder));
            files.retain(|file| folder != "store" || !file.starts_with(c.data.join("server/store/wal")));
            files.iter().for_each(|file| damage.apply(file));
            // The guide's command, which does nothing if the control node can start.
            c.set_options(&["--join", &a.url()]);
            eventually(|| {
                c.supervise();
                // A log that lost its end is noticed only once the leader has written to it.
                c.try_dhow(&["get", "secret", &name])?;
                a.write(&format!("{name}-later"));
                a.check_health(&[&a, &b, &c])
            });
        }
        eventually(|| {
            c.try_dhow(&["backup", &backup])?;
            let contents = c.try_dhow(&["backup", "verify", &backup])?;
            if contents.contains("1 images") { Ok(()) } else { Err(format!("{damage:?}: {contents}")) }
        });
    }
}
