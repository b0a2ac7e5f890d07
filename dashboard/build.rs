//! Lists the committed files of the page for `src/assets.rs`, so that a build needs no Node.js.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::{env, fs};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=dist");
    let mut names = Vec::new();
    for entry in fs::read_dir("dist")? {
        names.extend(entry?.file_name().to_string_lossy().strip_suffix(".gz").map(str::to_owned));
    }
    names.sort();
    let mut list = String::new();
    for name in names {
        writeln!(list, r#"("{name}", include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), "/dist/{name}.gz"))),"#)?;
    }
    Ok(fs::write(PathBuf::from(env::var("OUT_DIR")?).join("assets.rs"), format!("&[{list}]"))?)
}
