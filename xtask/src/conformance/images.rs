//! WebAssembly programs under the names of the images that the tests use.

use anyhow::Context as _;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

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
    ("agnhost", &["agnhost:2.66.1", "agnhost:2.55", "pause:3.10.2", "sample-apiserver:1.29.2", "etcd:3.7.0-0"]),
    ("kitten", &["kitten:1.8"]),
    ("nautilus", &["nautilus:1.8"]),
    ("nginx", &["nginx:1.27.0-2", "nginx:1.28.0-2"]),
];

/// Files that tests expect in every image. A program that wrote them itself would get a late Pod condition for files
/// outside volumes, which conflicts with a test's update of that Pod.
const COMMON_FILES: [(&str, &str); 3] = [
    ("agnhost", include_str!("../../../tests/conformance/images/agnhost.sh")),
    ("localhost.crt", "a certificate\n"),
    ("var/tmp/keep", ""),
];

/// Files that a test looks for in the image of a program.
const FILES: [(&str, &str, &str); 2] =
    [("kitten", "data.json", r#"{"image": "kitten.jpg"}"#), ("kitten", "etc/os-release", "NAME=\"Alpine Linux\"\n")];

/// What is a shell upstream is the toolbox here.
const SHELLS: [&str; 5] = ["busybox:1.37.0-2", "nonroot:1.5", "glibc-dns-testing:2.1.1", "ipc-utils:1.4", "perl:5.26"];

/// Time limit for compiling all programs. A debug build on a busy machine needs minutes.
const COMPILE_TIME_MAX: Duration = Duration::from_secs(900);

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

/// Has one node compile the pushed programs, and waits until their code is in `cache`, which all nodes share.
///
/// Otherwise each node would compile each program while the first tests wait for their Pods.
pub(super) fn compile(cluster: &Cluster, home: &Path, cache: &Path) -> anyhow::Result<()> {
    let programs = cargo::root()?.join("tests/conformance/images");
    let own = PROGRAMS.map(|(program, images)| (programs.join(program).with_extension("wasm"), images[0]));
    let mut missing = Vec::new();
    for (file, image) in own.into_iter().chain([(home.join("toolbox.wasm"), SHELLS[0])]) {
        let wasm = std::fs::read(&file).with_context(|| format!("reading `{}`", file.display()))?;
        let digest: String = Sha256::digest(wasm).iter().map(|byte| format!("{byte:02x}")).collect();
        missing.push((format!("sha256-{digest}."), image));
    }
    let is_cached = |prefix: &str| {
        let mut names = std::fs::read_dir(cache).into_iter().flatten().flatten().map(|entry| entry.file_name());
        names.any(|name| name.to_str().is_some_and(|name| name.starts_with(prefix) && name.ends_with(".cwasm")))
    };
    missing.retain(|(prefix, _)| !is_cached(prefix));
    if missing.is_empty() {
        return Ok(());
    }
    let container =
        |(index, (_, image))| json!({"name": format!("c{index}"), "image": format!("{REPOSITORY}/{image}")});
    let containers: Vec<_> = missing.iter().cloned().enumerate().map(container).collect();
    let spec = json!({"restartPolicy": "Never", "containers": containers});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "compile"}, "spec": spec});
    let manifest = home.join("compile.json");
    std::fs::write(&manifest, pod.to_string()).with_context(|| format!("writing `{}`", manifest.display()))?;
    cluster.client(&["apply", "-f", &manifest.to_string_lossy()])?;
    let started = Instant::now();
    while let Some((_, image)) = missing.iter().find(|(prefix, _)| !is_cached(prefix)) {
        anyhow::ensure!(started.elapsed() < COMPILE_TIME_MAX, "`{image}` was not compiled into `{}`", cache.display());
        std::thread::sleep(Duration::from_millis(500));
    }
    cluster.client(&["delete", "pod", "compile"])
}

/// Returns a directory with a program and its files.
fn with_files(program: &str, wasm: &Path, home: &Path) -> anyhow::Result<PathBuf> {
    let own = FILES.into_iter().filter(|(of, ..)| *of == program).map(|(_, name, text)| (name, text));
    let mut files = own.chain(COMMON_FILES);
    let dir = home.join("images").join(program);
    let write = |name: &str, content: &[u8]| -> std::io::Result<()> {
        let path = dir.join(name);
        path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        std::fs::write(path, content)
    };
    let program = std::fs::read(wasm).with_context(|| format!("reading `{}`", wasm.display()))?;
    let written = write("program.wasm", &program);
    let written = written.and_then(|()| files.try_for_each(|(name, text)| write(name, text.as_bytes())));
    written.with_context(|| format!("writing into `{}`", dir.display()))?;
    Ok(dir)
}
