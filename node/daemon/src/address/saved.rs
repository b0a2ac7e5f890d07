//! Keeps the node's address, interface and QUIC port in its data directory, one line in a file each.

use std::path::Path;

use dhow_files::{Access, mirrored};

use super::home::Home;

const ADDRESS_FILE: &str = "address";
/// Format 1: the name, which is empty if unknown, and optionally [`PROVISIONAL`]. Later words are ignored.
const INTERFACE_FILE: &str = "interface";
const PORT_FILE: &str = "quic-port";
const PROVISIONAL: &str = "provisional";

pub(super) fn home(data_dir: &Path) -> Option<Home> {
    let ip = read(data_dir, ADDRESS_FILE)?.parse().ok()?;
    let line = read(data_dir, INTERFACE_FILE).unwrap_or_default();
    let mut words = line.split_whitespace();
    let interface = words.next().map(str::to_owned);
    Some(Home { ip, interface, is_provisional: words.next() == Some(PROVISIONAL), others: Vec::new() })
}

pub(super) fn save_home(data_dir: &Path, home: &Home) {
    let name = home.interface.as_deref().unwrap_or_default();
    let mark = if home.is_provisional { PROVISIONAL } else { "" };
    save(data_dir, INTERFACE_FILE, format!("{name} {mark}").trim());
    save(data_dir, ADDRESS_FILE, &home.ip.to_string());
}

pub(super) fn port(data_dir: &Path) -> Option<u16> {
    read(data_dir, PORT_FILE)?.parse().ok()
}

pub(super) fn save_port(data_dir: &Path, port: u16) {
    save(data_dir, PORT_FILE, &port.to_string());
}

fn read(data_dir: &Path, name: &str) -> Option<String> {
    Some(mirrored::read_text(&data_dir.join(name)).ok()?.trim().to_owned())
}

fn save(data_dir: &Path, name: &str, line: &str) {
    let path = data_dir.join(name);
    if read(data_dir, name).as_deref() != Some(line)
        && let Err(error) = mirrored::write(&path, format!("{line}\n").as_bytes(), Access::Public)
    {
        tracing::warn!(path = %path.display(), %error, "saving the node's address failed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_home_is_read_with_and_without_its_interface() {
        let dir = tempfile::tempdir().unwrap();
        let ip = [10, 0, 0, 2].into();
        std::fs::write(dir.path().join(ADDRESS_FILE), "10.0.0.2\n").unwrap();
        assert_eq!(home(dir.path()), Some(Home::of(ip, &[])));
        for (name, text) in [("wwan0", "wwan0 provisional\n"), ("eth0", "eth0\n")] {
            let saved = Home::of(ip, &[(name.to_owned(), ip)]);
            save_home(dir.path(), &saved);
            assert_eq!(std::fs::read_to_string(dir.path().join(INTERFACE_FILE)).unwrap(), text);
            assert_eq!(home(dir.path()), Some(saved));
        }
    }
}
