use std::fs;

use super::*;

type State = BTreeMap<String, String>;

fn write(journal: &Journal, changes: &[(&str, &str)]) {
    let value = |value: &str| Some(value.to_owned()).filter(|value| !value.is_empty());
    let batch = changes.iter().map(|(key, new)| ((*key).to_owned(), value(new))).collect();
    journal.write(batch, |key| key.starts_with("secret/")).unwrap();
}

fn state(journal: &Journal) -> State {
    journal.keys("").into_iter().map(|key| (key.clone(), journal.get(&key).unwrap())).collect()
}

/// Returns the file and the state after each of three batches.
fn history(path: &Path) -> [(Vec<u8>, State); 3] {
    let journal = Journal::open(path);
    [[("range", "1"), ("policy/a", "1")], [("pod/a", "2"), ("policy/b", "2")], [("pod/a", ""), ("policy/a", "3")]].map(
        |batch| {
            write(&journal, &batch);
            (fs::read(path).unwrap(), state(&journal))
        },
    )
}

fn open_with(path: &Path, first: &[u8], second: &[u8]) -> Journal {
    fs::write(path, first).unwrap();
    fs::write(path.with_extension("copy"), second).unwrap();
    Journal::open(path)
}

#[test]
fn a_power_cut_at_any_byte_leaves_the_state_before_or_after_the_batch() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let [_, (old, before), (new, after)] = history(&path);
    assert_eq!(after.keys().collect::<Vec<_>>(), ["policy/a", "policy/b", "range"]);
    for cut in old.len()..new.len() {
        // The file system may also have stored the new length without the data.
        let zeroed = [&new[..cut], &vec![0; new.len() - cut]].concat();
        for torn in [&new[..cut], &zeroed] {
            assert_eq!(state(&open_with(&path, torn, &old)), before, "{cut}");
            assert_eq!(state(&open_with(&path, torn, b"")), before, "{cut}");
            assert_eq!(state(&open_with(&path, &new, torn)), after, "{cut}");
        }
    }
}

#[test]
fn damage_to_one_copy_is_repaired_and_damage_to_both_gives_no_partial_state() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let [(_, oldest), (_, before), (file, after)] = history(&path);
    for at in 0..file.len() {
        let mut damaged = file.clone();
        damaged[at] ^= 4;
        assert_eq!(state(&open_with(&path, &damaged, &file)), after, "{at}");
        assert_eq!(state(&open_with(&path, &file, &damaged)), after, "{at}");
        let left = state(&open_with(&path, &damaged, &damaged));
        assert!(left.is_empty() || left == before || left == oldest, "{at}: {left:?}");
        assert!(at > 30 || left.is_empty(), "{at}: {left:?}");
    }
    write(&open_with(&path, b"\xff\n", &file), &[]);
    fs::remove_file(path.with_extension("copy")).unwrap();
    assert_eq!(state(&Journal::open(&path)), after);
}

#[test]
fn format_1_wins_over_a_copy_and_a_later_format_is_not_read() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let [.., (copy, _)] = history(&path);
    let journal = open_with(&path, b"pod/a\t1\npod/b\t2\nrange\t3\npod/a\t\npod/c\t{\"meta", &copy);
    let want = State::from([("pod/b".into(), "2".into()), ("range".into(), "3".into())]);
    assert_eq!(state(&journal), want);
    write(&journal, &[]);
    assert!(fs::read(&path).unwrap().starts_with(b"format\t2\n"));
    assert_eq!(state(&Journal::open(&path)), want);
    let later = "format\t3\nrange\t1\n";
    let later = format!("{later}commit\t{:08x}\n", crc32c::crc32c(later.as_bytes()));
    assert_eq!(state(&open_with(&path, later.as_bytes(), later.as_bytes())), State::new());
}

#[test]
fn unchanged_values_are_not_written_and_the_file_does_not_grow_for_ever() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let [.., (file, _)] = history(&path);
    let journal = Journal::open(&path);
    write(&journal, &[("range", "1"), ("pod/a", "")]);
    assert_eq!(fs::read(&path).unwrap(), file);
    for round in 0..20 {
        write(&journal, &[("object/x", &format!("\"{round}{}\"", "x".repeat(200_000)))]);
        assert!(fs::metadata(&path).unwrap().len() < 2 * GROWTH_BYTES);
    }
    assert!(Journal::open(&path).get("object/x").unwrap().starts_with("\"19x"));
}
