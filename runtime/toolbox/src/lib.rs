//! The built-in toolbox image: a shell and common utilities in one WebAssembly component, available on every node
//! without a pull.
//!
//! `guest/` holds the source. `build.sh` builds it into `toolbox.wasm.gz`, which is committed with the checksums of its
//! sources. A container uses it through the image [`IMAGE`]; a command executed in any container resolves to it by the
//! names in [`APPLETS`]. [`static_server`] is a second built-in image.
//!
//! Invariants: data only. The caller that starts the program provides the sandbox.

pub mod static_server;

use std::io::Read;

use flate2::read::GzDecoder;

/// The name of the image. No registry has it: each node finds it in itself.
pub const IMAGE: &str = "dhow.dev/toolbox:latest";

/// The program, packed: every binary carries it.
static PACKED: &[u8] = include_bytes!("../toolbox.wasm.gz");

/// The program. It is unpacked at each call.
pub fn wasm() -> Vec<u8> {
    unpack(PACKED)
}

fn unpack(packed: &[u8]) -> Vec<u8> {
    let mut wasm = Vec::new();
    GzDecoder::new(packed).read_to_end(&mut wasm).expect("the embedded program is valid gzip");
    wasm
}

/// What `ps` and `top` read: a directory that the node mounts, and the file in it that the node writes again and again, a
/// line a container: name, state, milliseconds of CPU time, bytes of memory, image, with a tab between each two.
pub const STATE_DIR: &str = "/run/dhow";
/// The name of that file.
pub const STATE_FILE: &str = "containers";
/// What `df` reads: a file beside it with a line for each volume that the container mounts: path, name, bytes in all, bytes that are
/// free, with a tab between each two.
pub const VOLUMES_FILE: &str = "volumes";
/// The file that `netstat` reads, with a line for each listening socket of the Pod: `tcp` or `udp`, a tab, and the address.
pub const SOCKETS_FILE: &str = "sockets";

/// The record that the build left: a line a file.
const RECORD: &str = include_str!("../built.txt");

/// The digest of [`wasm`], `sha256:…`.
pub fn digest() -> String {
    recorded_digest(RECORD, "toolbox.wasm")
}

fn recorded_digest(record: &str, file: &str) -> String {
    let hash = record.lines().find_map(|line| line.strip_suffix(file)?.strip_suffix("  "));
    let hash = hash.expect("`built.txt` records the program's digest");
    format!("sha256:{hash}")
}

/// The programs in it, by the names that they are called by.
pub const APPLETS: [&str; 70] = [
    "[",
    "awk",
    "base64",
    "basename",
    "bash",
    "cat",
    "cp",
    "curl",
    "cut",
    "date",
    "dd",
    "df",
    "dig",
    "dirname",
    "du",
    "echo",
    "env",
    "expr",
    "false",
    "find",
    "getent",
    "grep",
    "head",
    "hexdump",
    "hostname",
    "id",
    "ln",
    "ls",
    "md5sum",
    "mkdir",
    "mount",
    "mv",
    "nc",
    "netstat",
    "nslookup",
    "printenv",
    "printf",
    "ps",
    "pwd",
    "readlink",
    "realpath",
    "rev",
    "rm",
    "rmdir",
    "sed",
    "seq",
    "sh",
    "sha1sum",
    "sha256sum",
    "sha512sum",
    "sleep",
    "sort",
    "stat",
    "tac",
    "tail",
    "tar",
    "tee",
    "test",
    "top",
    "touch",
    "tr",
    "true",
    "uname",
    "uniq",
    "wc",
    "wget",
    "which",
    "whoami",
    "xargs",
    "yes",
];

/// The directories that people expect programs in, though there are none.
const DIRS: [&str; 5] = ["/bin", "/usr/bin", "/sbin", "/usr/sbin", "/usr/local/bin"];

/// The applet that the first word of a command names: `ls`, `/bin/ls`.
pub fn applet(word: &str) -> Option<&'static str> {
    let name = match word.rsplit_once('/') {
        None => word,
        Some((dir, name)) if DIRS.contains(&dir) => name,
        Some(_) => return None,
    };
    APPLETS.into_iter().find(|known| *known == name)
}

/// Whether the name of an image is the toolbox's, with or without its tag.
pub fn is_image(name: &str) -> bool {
    name == IMAGE || IMAGE.strip_prefix(name) == Some(":latest")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_names_an_applet_by_itself_or_in_a_directory_of_programs() {
        for (word, expected) in [
            ("sh", Some("sh")),
            ("/bin/sh", Some("sh")),
            ("/usr/bin/wget", Some("wget")),
            ("./sh", None),
            ("/data/ls", None),
            ("tool", None),
            ("", None),
        ] {
            assert_eq!(applet(word), expected, "{word}");
        }
    }

    #[test]
    fn the_image_has_one_name() {
        for (name, expected) in [
            ("dhow.dev/toolbox:latest", true),
            ("dhow.dev/toolbox", true),
            ("dhow.dev/toolbox:1.0", false),
            ("toolbox", false),
            ("", false),
        ] {
            assert_eq!(is_image(name), expected, "{name}");
        }
    }
}
