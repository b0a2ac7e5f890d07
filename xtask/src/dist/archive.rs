//! The files that ship with a binary, and the archive that the install script unpacks.

use super::binary::{Binary, Variant};
use super::node_runtime::Files;
use super::pack::{self, Entry};
use super::{list, read};
use crate::{cargo, docs};

/// The units, and the files with their options.
pub(super) const UNITS: [(&str, &str); 3] = [
    ("dhow-up.service", include_str!("../../systemd/dhow-up.service")),
    ("dhow-server.service", include_str!("../../systemd/dhow-server.service")),
    ("dhow-agent.service", include_str!("../../systemd/dhow-agent.service")),
];
pub(super) const DEFAULTS: [(&str, &str); 3] = [
    ("dhow-up", include_str!("../../systemd/dhow-up.default")),
    ("dhow-server", include_str!("../../systemd/dhow-server.default")),
    ("dhow-agent", include_str!("../../systemd/dhow-agent.default")),
];

/// For users without a checkout, by their paths below `samples`.
const SAMPLES: [&str; 2] = ["hello-http/hello-http.wasm", "hello-http/hello-http.yaml"];

/// The contents of an archive or package. The agents have no manual, completions, samples or Node.js runtime.
#[derive(Default)]
pub(super) struct Parts {
    pub(super) binary: Vec<u8>,
    pub(super) is_static: bool,
    pub(super) licence: Vec<u8>,
    /// By file name: `dhow-get.1`.
    pub(super) manual: Vec<(String, Vec<u8>)>,
    /// By shell.
    pub(super) completions: Vec<(&'static str, Vec<u8>)>,
    pub(super) samples: Vec<(&'static str, Vec<u8>)>,
    /// By path.
    pub(super) node_runtime: Files,
}

impl Parts {
    pub(super) fn of(binary: &Binary, node_runtime: &Files) -> anyhow::Result<Self> {
        let (root, is_static) = (cargo::root()?, binary.is_static);
        let mut parts =
            Self { binary: read(&binary.path)?, is_static, licence: read(&root.join("LICENSE"))?, ..Self::default() };
        if binary.build.variant != Variant::Full {
            return Ok(parts);
        }
        parts.node_runtime.clone_from(node_runtime);
        let pages = tempfile::tempdir()?;
        docs::output(binary.launcher()?.command().args(["reference", "man"]).arg(pages.path()))?;
        for page in list(pages.path())? {
            parts.manual.push((page.clone(), read(&pages.path().join(page))?));
        }
        for shell in ["bash", "zsh", "fish"] {
            parts.completions.push((shell, docs::output(binary.launcher()?.command().args(["completion", shell]))?));
        }
        for file in SAMPLES {
            parts.samples.push((file, read(&root.join("samples").join(file))?));
        }
        Ok(parts)
    }
}

/// Returns the uncompressed archive, with everything in the directory `name`.
pub(super) fn tar(name: &str, parts: &Parts) -> anyhow::Result<Vec<u8>> {
    let file = |path: &str, bytes: &[u8]| Entry::file(format!("{name}/{path}"), bytes.to_vec());
    let mut entries =
        vec![Entry::program(format!("{name}/dhow"), parts.binary.clone()), file("LICENSE", &parts.licence)];
    entries.extend(parts.manual.iter().map(|(page, text)| file(&format!("man/{page}"), text)));
    entries.extend(parts.completions.iter().map(|(shell, text)| file(&format!("completions/dhow.{shell}"), text)));
    entries.extend(parts.samples.iter().map(|(path, bytes)| file(&format!("samples/{path}"), bytes)));
    entries.extend(parts.node_runtime.iter().map(|(path, bytes)| file(&format!("node-runtime/{path}"), bytes)));
    entries.extend(UNITS.map(|(unit, text)| file(&format!("systemd/{unit}"), text.as_bytes())));
    entries.extend(DEFAULTS.map(|(service, text)| file(&format!("systemd/{service}.default"), text.as_bytes())));
    pack::tar(&entries)
}
