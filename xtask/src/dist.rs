//! Makes a release: one flat folder with archives, Debian packages, an OCI image, the chart, the install script and
//! signed checksums.
//!
//! Apart from the signature, the output is reproducible for given binaries: timestamps are zero and the owner is root.

mod archive;
mod binary;
mod builds;
mod chart;
mod deb;
mod folder;
mod meter;
mod node_runtime;
mod oci;
mod pack;
mod sign;
mod smoke;
#[cfg(test)]
mod tests;
mod zig;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

use crate::cargo;
use archive::Parts;
use binary::{Arch, Binary, Build, Variant};
use builds::Builds;
use folder::Folder;
use pack::Effort;
pub(crate) use pack::digest;
use sign::Key;

/// The version of the workspace, which this crate shares.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The largest files that are released, in bytes. They guard against accidents, so each is a measured size plus 5 %. A
/// build that was not measured has the limits of a larger one.
struct SizeLimits {
    binary: u64,
    /// Every installation and every update of a device downloads one.
    archive: u64,
}

impl SizeLimits {
    fn of(build: Build) -> Self {
        match (build.variant, build.arch) {
            (Variant::Full, _) => Self { binary: 99_400_000, archive: 31_900_000 },
            (Variant::Small | Variant::Slim, Arch::Aarch64) => Self { binary: 26_500_000, archive: 10_800_000 },
            (Variant::Small | Variant::Slim, Arch::X86_64) => Self { binary: 33_900_000, archive: 11_800_000 },
        }
    }
}

/// The options of `cargo xtask dist`.
#[derive(Default, clap::Args)]
pub struct Options {
    /// Signs the release with this ECDSA P-256 private key. The install script refuses an unsigned release.
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// The release's folder. A release that is already there is replaced [default: target/dist/release]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// The address at which the folder will be published; the install script's default.
    #[arg(long, value_name = "URL")]
    base_url: Option<String>,
    /// Packs this full binary; can be repeated. Nothing is then built, except single builds in `--only`, or `--only agent`.
    #[arg(long, value_name = "[ARCH=]FILE")]
    binary: Vec<PathBuf>,
    /// Packs this small agent; can be repeated. Nothing is then built, except single builds in `--only`.
    #[arg(long, value_name = "[ARCH=]FILE")]
    agent: Vec<PathBuf>,
    /// The same for a slim agent, built with the feature `slim`.
    #[arg(long, value_name = "[ARCH=]FILE")]
    slim: Vec<PathBuf>,
    /// Releases only these builds. `packages` stands for the full binaries, and `agent` for all others.
    #[arg(long, value_name = "BUILD,…", value_delimiter = ',', value_parser = parse_selector)]
    only: Vec<String>,
    /// The CA certificates for the image [default: Mozilla's, from Debian's package ca-certificates]
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// For trials: compresses little, and applies no size limits.
    #[arg(long)]
    fast: bool,
    /// Does not run the sample on the packed binaries.
    #[arg(long)]
    no_test: bool,
}

fn parse_selector(text: &str) -> Result<String, String> {
    let mut names: BTreeSet<String> = Build::all().flat_map(Build::selectors).collect();
    names.take(text).ok_or_else(|| format!("the builds are {}", Vec::from_iter(names).join(", ")))
}

/// Makes the release, and continues with the binaries that earlier runs have built from the same sources.
pub fn run(options: &Options, say: impl Fn(&str)) -> anyhow::Result<String> {
    let given = options.prebuilt()?;
    let to_compile = options.to_compile(&given.iter().map(|binary| binary.build).collect::<Vec<_>>());
    if to_compile.is_empty() {
        return make(options, given, &[], None, &say);
    }
    let kept = Builds::open(cargo::root()?, &cargo::target_dir()?.join("dist"))?;
    let work = || make(options, given, &to_compile, Some(&kept), &say);
    let (made, seconds) = meter::measure(&kept.dir.join("processor-seconds"), work)?;
    let (minutes, dir) = (seconds as f64 / 60.0, kept.dir.display());
    say(&format!("all runs on these sources took {minutes:.1} processor minutes; the finished binaries stay in {dir}"));
    made
}

/// Checks the tools, the key and all other inputs before the first build.
fn make(
    options: &Options,
    mut binaries: Vec<Binary>,
    to_compile: &[Build],
    kept: Option<&Builds>,
    say: &impl Fn(&str),
) -> anyhow::Result<String> {
    let builds: Vec<Build> = binaries.iter().map(|binary| binary.build).chain(to_compile.iter().copied()).collect();
    ensure!(builds.iter().any(|&build| options.packs(build)), "`--only` excludes all given binaries");
    let has_full = builds.iter().any(|&build| build.variant == Variant::Full && options.packs(build));
    ensure!(
        options.no_test || builds.iter().copied().any(smoke::is_control_node),
        "the test needs a full binary for this machine as its control node\nhint: add `--binary` or `--no-test`"
    );

    let key = options.key.as_deref().map(Key::read).transpose()?;
    let script = sign::install_script(key.as_ref(), options.base_url.as_deref())?;
    if key.is_none() {
        say("warning: without `--key` the release is unsigned, so the install script and agents will refuse it");
    }
    pack::xz(&[], Effort::Fast)?;
    zig::check_tools(to_compile)?;
    builds.iter().try_for_each(|build| build.arch.emulator().map(drop))?;
    binaries.iter().try_for_each(Binary::check_version)?;
    let out = options.out.clone().unwrap_or(cargo::target_dir()?.join("dist/release"));
    let mut folder = Folder::open(&out)?;
    let (mut image, mut node_runtime) = (None, Vec::new());
    if has_full {
        image = Some(oci::Image::new(oci::authorities(options.ca_file.as_deref())?));
        folder.add(&format!("dhow-{VERSION}.tgz"), &chart::package(&cargo::root()?.join("deploy/chart"))?)?;
        node_runtime = node_runtime::build()?;
    }

    if let Some(kept) = kept {
        for &build in to_compile {
            let path = kept.get(build, || {
                say(&format!("building {build}"));
                zig::compile(build)
            })?;
            say(&format!("{build} is {}", path.display()));
            binaries.push(options.inspect(&path, build.variant)?);
        }
    }
    binaries.sort_unstable_by_key(|binary| binary.build);
    for binary in binaries.iter().filter(|binary| options.packs(binary.build)) {
        say(&format!("packing {}", binary.build));
        let archive = add_packages(binary, Parts::of(binary, &node_runtime)?, options, &mut folder, image.as_mut())?;
        if !options.no_test {
            smoke::test(&archive, binary, &binaries, say).with_context(|| format!("testing {}", binary.build))?;
        }
    }
    if let Some(image) = image {
        folder.add(&format!("dhow-{VERSION}-image.tar"), &image.finish()?)?;
    }
    folder.add("install.sh", script.as_bytes())?;
    let missing = Build::all().filter(|build| !(builds.contains(build) && options.packs(*build)));
    let missing = missing.map(|build| build.to_string()).collect::<Vec<_>>().join(", ");
    let mut summary = format!("{} release in {}", if key.is_some() { "signed" } else { "UNSIGNED" }, out.display());
    if !missing.is_empty() {
        folder.add("PARTIAL.txt", format!("This release lacks {missing}.\n").as_bytes())?;
        summary = format!("PARTIAL {summary}; it lacks {missing}");
    }
    folder.finish(key.as_ref(), say)?;
    Ok(summary)
}

/// Adds the files that contain a binary, and returns the path of its archive.
fn add_packages(
    binary: &Binary,
    parts: Parts,
    options: &Options,
    folder: &mut Folder,
    image: Option<&mut oci::Image>,
) -> anyhow::Result<PathBuf> {
    let Build { variant, arch } = binary.build;
    let effort = if options.fast { Effort::Fast } else { Effort::Best };
    let name = binary.build.name(VERSION);
    let archive = folder.add(&format!("{name}.tar.xz"), &pack::xz(&archive::tar(&name, &parts)?, effort)?)?;
    if !options.fast {
        check_size(&archive, SizeLimits::of(binary.build).archive)?;
    }
    if variant == Variant::Full
        && let Some(image) = image
    {
        folder.add(&format!("dhow_{VERSION}_{}.deb", arch.debian_name()), &deb::package(&parts, arch, effort)?)?;
        image.add(arch, parts.binary, binary.libraries()?, effort)?;
    }
    Ok(archive)
}

impl Options {
    fn packs(&self, build: Build) -> bool {
        self.only.is_empty() || build.selectors().iter().any(|name| self.only.contains(name))
    }

    fn to_compile(&self, given: &[Build]) -> Vec<Build> {
        let names_a_build = Build::all().any(|build| self.only.contains(&build.short_name()));
        let adds_agents = self.only == ["agent"] && given.iter().all(|build| build.variant == Variant::Full);
        if !given.is_empty() && !names_a_build && !adds_agents {
            return Vec::new();
        }
        let is_needed = |build: &Build| self.packs(*build) || (smoke::is_control_node(*build) && !self.no_test);
        Build::all().filter(is_needed).filter(|build| !given.contains(build)).collect()
    }

    fn prebuilt(&self) -> anyhow::Result<Vec<Binary>> {
        let mut binaries: Vec<Binary> = Vec::new();
        for (variant, arguments) in
            [(Variant::Full, &self.binary), (Variant::Small, &self.agent), (Variant::Slim, &self.slim)]
        {
            for argument in arguments {
                let (claimed, path) = Arch::split_prefix(argument);
                let binary = self.inspect(path, variant)?;
                let (build, argument) = (binary.build, argument.display());
                ensure!(claimed.is_none_or(|arch| arch == build.arch), "`{argument}` is for {}", build.arch.name());
                ensure!(binaries.iter().all(|other| other.build != build), "`{argument}`: {build} is given twice");
                binaries.push(binary);
            }
        }
        Ok(binaries)
    }

    fn inspect(&self, path: &Path, variant: Variant) -> anyhow::Result<Binary> {
        let binary = Binary::inspect(path, variant)?;
        if !self.fast && self.packs(binary.build) {
            check_size(path, SizeLimits::of(binary.build).binary)?;
        }
        Ok(binary)
    }
}

fn check_size(file: &Path, bytes_max: u64) -> anyhow::Result<()> {
    let bytes = fs::metadata(file).with_context(|| format!("reading `{}`", file.display()))?.len();
    ensure!(
        bytes <= bytes_max,
        "`{}` has {bytes} bytes, and the limit is {bytes_max}\n\
         hint: docs/internals/build.md explains how to find what grew; the limit is in xtask/src/dist.rs",
        file.display()
    );
    Ok(())
}

pub(crate) fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    fs::read(path).with_context(|| format!("reading `{}`", path.display()))
}

/// Returns the names in a directory, sorted.
pub(crate) fn list(dir: &Path) -> anyhow::Result<Vec<String>> {
    let names = fs::read_dir(dir)
        .and_then(|entries| entries.map(|entry| Ok(entry?.file_name().display().to_string())).collect());
    let mut names: Vec<String> = names.with_context(|| format!("listing `{}`", dir.display()))?;
    names.sort();
    Ok(names)
}
