//! Checks the public API of `dhow-node`, and the example that its documents show.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Names in signatures that are not Dhow's. `BoxFuture` is an alias of types of the standard library.
const STANDARD: &str = "Arc BTreeMap Box BoxFuture Duration Err Fn FnOnce Future Into IpAddr Ok Option Output Path PathBuf \
                        Result Self Send SocketAddr String Sync Vec";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(root().join(path)).expect("the file exists")
}

fn sources(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).expect("the folder exists").map(|entry| entry.expect("it is readable").path());
    paths.flat_map(|path| if path.is_dir() { sources(&path) } else { vec![path] }).collect()
}

/// Returns the names of types in code, except for those of `std::io` and for type parameters.
fn types(code: &str) -> Vec<String> {
    let paths = code.split(|c: char| !c.is_alphanumeric() && !"_:".contains(c)).filter(|path| !path.contains("io::"));
    let names = paths.filter_map(|path| path.trim_end_matches(':').rsplit(':').next());
    names
        .filter(|name| name.starts_with(char::is_uppercase) && name.contains(char::is_lowercase))
        .map(Into::into)
        .collect()
}

/// Returns the types in the signatures, public fields and variants of the documented items that `is_exported` accepts.
fn mentioned(source: &str, is_exported: &dyn Fn(&str) -> bool) -> BTreeSet<String> {
    let is_code = |line: &&str| !line.trim_start().starts_with("//");
    let code = source.lines().filter(is_code).collect::<Vec<_>>().join("\n");
    let mut found = BTreeSet::new();
    // As formatted, a top-level item ends at the left margin.
    for item in code.split("\n}").flat_map(|text| text.split(";\n\n#").flat_map(|text| text.split(";\n\npub "))) {
        let (head, body) = item.split_once(" {\n").unwrap_or((item, ""));
        let head = head.rsplit("\n\n").next().unwrap_or_default();
        let words: Vec<&str> = head.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
        let after = |keyword: &str| words.windows(2).any(|pair| pair[0] == keyword && is_exported(pair[1]));
        if head.contains("#[doc(hidden)]") {
            continue;
        }
        if after("fn") {
            found.extend(types(head));
        } else if after("enum") {
            let fields = body.lines().map(str::trim).filter(|line| !line.starts_with(['#', '"']));
            found.extend(fields.filter_map(|line| line.split_once(['(', ':'])).flat_map(|(_, rest)| types(rest)));
        } else if after("struct") || after("impl") || after("trait") {
            let start = if after("trait") { "    fn " } else { "    pub " };
            let visible = body.replace("#[doc(hidden)]\n    pub ", "");
            let members = visible.split(start).skip(1);
            let end: &[char] = if after("struct") { &['\n'] } else { &['{', ';'] };
            found.extend(members.filter_map(|member| member.split(end).next()).flat_map(types));
        }
    }
    found
}

#[test]
fn every_type_in_a_public_signature_is_exported() {
    let lib = read("node/daemon/src/lib.rs").replace("#[doc(hidden)]\npub use", "");
    let uses: Vec<&str> = lib.split("pub use ").skip(1).filter_map(|text| text.split(';').next()).collect();
    let words =
        |text: &str| text.split(|c: char| !c.is_alphanumeric() && c != '_').map(str::to_owned).collect::<Vec<_>>();
    let exported: BTreeSet<String> = uses.iter().flat_map(|text| words(text)).collect();
    let own: BTreeSet<String> =
        uses.iter().filter(|it| !it.starts_with("dhow_")).flat_map(|text| words(text)).collect();
    let mut all = BTreeSet::new();
    for file in sources(&root().join("node/daemon/src")) {
        let source = read(&file).replace("pub(crate) ", "private ").replace("pub(super) ", "private ");
        let is_exported = |name: &str| own.contains(name) && !source.contains(&format!("private fn {name}"));
        let is_public = |name: &str| {
            is_exported(name)
                && (name.starts_with(char::is_uppercase)
                    || source.contains(&format!("pub fn {name}"))
                    || source.contains(&format!("pub async fn {name}")))
        };
        all.extend(mentioned(&source, &is_public));
    }
    for known in ["Tracer", "ClientError", "Compiler", "Firmware", "NodeWatch"] {
        assert!(all.contains(known), "the check does not find `{known}`");
    }
    all.retain(|name| !exported.contains(name) && !STANDARD.split(' ').any(|standard| standard == name));
    assert!(all.is_empty(), "export {all:?} from node/daemon/src/lib.rs");
}

#[test]
fn the_front_page_and_the_guide_show_the_compiled_example() {
    let example = read("samples/embedded-node/src/bin/thermometer.rs");
    assert!(example.lines().count() < 50);
    let (_, code) = example.split_once("\n\n").expect("it begins with a comment");
    let front_page = read("node/daemon/src/lib.rs").replace("//! ", "").replace("//!", "");
    assert!(front_page.contains(code));
    assert!(read("docs/operate/embedding.md").contains(code));
}
