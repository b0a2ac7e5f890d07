//! WebAssembly programs under the names of the images that the tests use.

use anyhow::Context as _;
use std::path::{Path, PathBuf};

use crate::cargo;
use crate::cluster::Cluster;

/// Each registry of upstream's images becomes this repository in the cluster's own.
pub(super) const REPOSITORY: &str = "e2e";

/// The registries that the tests take images from, by the names in their settings.
pub(super) const REGISTRIES: [&str; 6] = [
    "promoterE2eRegistry",
    "gcRegistry",
    "gcEtcdRegistry",
    "buildImageRegistry",
    "sigStorageRegistry",
    "dockerLibraryRegistry",
];

/// Programs of `tests/conformance/images`, and the images that they stand for.
const PROGRAMS: [(&str, &[&str]); 4] = [
    ("agnhost", &["agnhost:2.63.0", "agnhost:2.55", "pause:3.10.2", "sample-apiserver:1.29.2", "etcd:3.6.8-0"]),
    ("kitten", &["kitten:1.8"]),
    ("nautilus", &["nautilus:1.8"]),
    ("nginx", &["nginx:1.15-4", "nginx:1.27-0"]),
];

/// Files that a test looks for in the image of a program.
const FILES: [(&str, &str, &str); 2] =
    [("kitten", "data.json", r#"{"image": "kitten.jpg"}"#), ("kitten", "etc/os-release", "NAME=\"Alpine Linux\"\n")];

/// What is a shell upstream is the toolbox here.
const SHELLS: [&str; 5] = ["busybox:1.37.0-1", "nonroot:1.5", "glibc-dns-testing:2.0.0", "ipc-utils:1.4", "perl:5.26"];

/// Pushes all of them.
pub(super) fn push(cluster: &Cluster, home: &Path) -> anyhow::Result<()> {
    let send = |file: &Path, image: &str| -> anyhow::Result<()> {
        let file = file.to_str().context("the path of the checkout is not valid UTF-8")?;
        cluster.client(&["push", file, &format!("{REPOSITORY}/{image}")])
    };
    let programs = cargo::root()?.join("tests/conformance/images");
    for (program, images) in PROGRAMS {
        let upload = with_files(program, &programs.join(program).with_extension("wasm"), home)?;
        images.iter().try_for_each(|image| send(&upload, image))?;
    }
    let (packed, toolbox) = (cargo::root()?.join("runtime/toolbox/toolbox.wasm.gz"), home.join("toolbox.wasm"));
    let packed = std::fs::File::open(&packed).with_context(|| format!("opening `{}`", packed.display()))?;
    let mut unpacked = std::fs::File::create(&toolbox).with_context(|| format!("making `{}`", toolbox.display()))?;
    std::io::copy(&mut flate2::read::GzDecoder::new(packed), &mut unpacked).context("unpacking the toolbox")?;
    SHELLS.iter().try_for_each(|image| send(&toolbox, image))
}

/// Returns what is pushed of a program: its file, or a directory with it and its files.
fn with_files(program: &str, wasm: &Path, home: &Path) -> anyhow::Result<PathBuf> {
    let mut files = FILES.iter().filter(|(of, ..)| *of == program).peekable();
    if files.peek().is_none() {
        return Ok(wasm.to_owned());
    }
    let dir = home.join("images").join(program);
    let write = |name: &str, content: &[u8]| -> std::io::Result<()> {
        let path = dir.join(name);
        path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        std::fs::write(path, content)
    };
    let program = std::fs::read(wasm).with_context(|| format!("reading `{}`", wasm.display()))?;
    let written = write("program.wasm", &program);
    let written = written.and_then(|()| files.try_for_each(|(_, name, text)| write(name, text.as_bytes())));
    written.with_context(|| format!("writing into `{}`", dir.display()))?;
    Ok(dir)
}
