//! Checks the committed WebAssembly programs.

use std::fs::File;
use std::io::Read;
use std::process::Command;

#[test]
fn no_committed_program_names_the_directories_of_its_builder() {
    let root = dhow_testing::cargo::root().unwrap();
    let names = Command::new("git").args(["ls-files", "*.wasm", "*.wasm.gz"]).current_dir(root).output().unwrap();
    let names = String::from_utf8(names.stdout).unwrap();
    assert!(names.lines().any(|name| name.ends_with("toolbox.wasm.gz")), "{names}");
    let has_path = |name: &&str| {
        let file = File::open(root.join(name)).unwrap();
        let mut program: Box<dyn Read> =
            if name.ends_with(".gz") { Box::new(flate2::read::GzDecoder::new(file)) } else { Box::new(file) };
        let mut bytes = Vec::new();
        program.read_to_end(&mut bytes).unwrap();
        let text = String::from_utf8_lossy(&bytes);
        ["/.cargo/", "/.rustup/", "/runtime/toolbox/"].iter().any(|directory| text.contains(directory))
    };
    let found: Vec<&str> = names.lines().filter(has_path).collect();
    assert!(found.is_empty(), "build these with `--remap-path-prefix`: {found:?}");
}
