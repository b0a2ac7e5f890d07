//! The binaries of a release: what each one is, and how to run it on this machine.

use std::fmt;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use dhow_testing::Dhow;

use super::pack::Entry;
use super::{VERSION, read};
use crate::docs;

/// The address space of an emulated process: half of what a kernel with 39-bit addresses allows, as on many boards.
const ADDRESS_SPACE: &str = "256G";
/// Linkers put the program headers, about a dozen of 56 bytes, right after the ELF header.
const HEADERS_BYTES_MAX: u64 = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Arch {
    X86_64,
    Aarch64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Variant {
    Full,
    /// The agent without a compiler.
    Small,
    /// The small agent without the feature `services`.
    Slim,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Build {
    pub(super) variant: Variant,
    pub(super) arch: Arch,
}

pub(super) struct Binary {
    pub(super) build: Build,
    pub(super) path: PathBuf,
    pub(super) is_static: bool,
}

impl Arch {
    pub(super) const ALL: [Self; 2] = [Self::X86_64, Self::Aarch64];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::X86_64 => "x86_64",
            Self::Aarch64 => "aarch64",
        }
    }

    /// OCI and Kubernetes use the same name.
    pub(super) fn debian_name(self) -> &'static str {
        match self {
            Self::X86_64 => "amd64",
            Self::Aarch64 => "arm64",
        }
    }

    pub(super) fn is_native(self) -> bool {
        self.name() == std::env::consts::ARCH
    }

    /// Splits `[ARCH=]FILE`.
    pub(super) fn split_prefix(argument: &Path) -> (Option<Self>, &Path) {
        let split = |arch: Self| {
            Some((Some(arch), Path::new(argument.to_str()?.strip_prefix(arch.name())?.strip_prefix('=')?)))
        };
        Self::ALL.into_iter().find_map(split).unwrap_or((None, argument))
    }

    /// Finds QEMU, if this machine needs it.
    pub(super) fn emulator(self) -> anyhow::Result<Option<String>> {
        if self.is_native() {
            return Ok(None);
        }
        let name = self.name();
        let programs = [format!("qemu-{name}"), format!("qemu-{name}-static")];
        let found = programs.into_iter().find(|program| Command::new(program).arg("--version").output().is_ok());
        found.map(Some).with_context(|| format!("`qemu-{name}` is not installed\nhint: apt-get install qemu-user"))
    }

    /// The root of the shared libraries; for another architecture, that of Debian's cross packages.
    fn system_root(self) -> PathBuf {
        match std::env::var_os("QEMU_LD_PREFIX") {
            _ if self.is_native() => "/".into(),
            Some(root) => root.into(),
            None => format!("/usr/{}-linux-gnu", self.name()).into(),
        }
    }
}

impl Variant {
    pub(super) const ALL: [Self; 3] = [Self::Full, Self::Small, Self::Slim];
}

impl Build {
    /// In the order of their builds. Those for x86-64 can be tested while the others are missing.
    pub(super) fn all() -> impl Iterator<Item = Self> {
        Arch::ALL.into_iter().flat_map(|arch| Variant::ALL.map(|variant| Self { variant, arch }))
    }

    /// Returns the names by which `--only` selects it: its own, and that of its group.
    pub(super) fn selectors(self) -> [String; 2] {
        let group = if self.variant == Variant::Full { "packages" } else { "agent" };
        [self.short_name(), group.to_owned()]
    }

    /// The name on the command line and in `target/dist/bin`.
    pub(super) fn short_name(self) -> String {
        let variant = match self.variant {
            Variant::Full => "full",
            Variant::Small => "small",
            Variant::Slim => "slim",
        };
        format!("{}-{variant}", self.arch.name())
    }

    /// The name of the archive's only directory. The install script and updating agents depend on it.
    pub(super) fn name(self, version: &str) -> String {
        let stem = if self.variant == Variant::Full { "dhow" } else { "dhow-agent" };
        let suffix = if self.variant == Variant::Slim { "-slim" } else { "" };
        format!("{stem}-{version}-{}-linux{suffix}", self.arch.name())
    }
}

impl fmt::Display for Build {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let variant = match self.variant {
            Variant::Full => "full binary",
            Variant::Small => "small agent",
            Variant::Slim => "slim agent",
        };
        write!(formatter, "the {variant} for {}", self.arch.name())
    }
}

impl Binary {
    pub(super) fn inspect(path: &Path, variant: Variant) -> anyhow::Result<Self> {
        let (shown, mut headers) = (path.display(), Vec::new());
        File::open(path)
            .and_then(|file| file.take(HEADERS_BYTES_MAX).read_to_end(&mut headers))
            .with_context(|| format!("reading `{shown}`"))?;
        let (arch, is_static) =
            parse_elf(&headers).with_context(|| format!("`{shown}` is not an ELF program for x86_64 or aarch64"))?;
        Ok(Self { build: Build { variant, arch }, path: std::path::absolute(path)?, is_static })
    }

    /// The signed file names state the version, so the binary must have it.
    pub(super) fn check_version(&self) -> anyhow::Result<()> {
        let printed = String::from_utf8(docs::output(self.launcher()?.command().arg("--version"))?)?;
        let (printed, path) = (printed.trim(), self.path.display());
        ensure!(printed == format!("dhow {VERSION}"), "`{path}` is `{printed}`, but this checkout is {VERSION}");
        Ok(())
    }

    /// Returns a command that runs the binary, under QEMU if necessary.
    pub(super) fn launcher(&self) -> anyhow::Result<Dhow<'static>> {
        let dhow = Dhow::new(&self.path);
        let Some(emulator) = self.build.arch.emulator()? else { return Ok(dhow) };
        let address_space: &[&str] = if self.build.arch == Arch::Aarch64 { &["-R", ADDRESS_SPACE] } else { &[] };
        let dhow = dhow.wrapped([self.build.arch.system_root()]).wrapped(["-L"]);
        Ok(dhow.wrapped(address_space).wrapped([emulator]))
    }

    /// Returns the shared libraries that the binary loads, as `ldd` finds them.
    pub(super) fn libraries(&self) -> anyhow::Result<Vec<Entry>> {
        if self.is_static {
            return Ok(Vec::new());
        }
        let (arch, mut command) = (self.build.arch, self.launcher()?.command());
        if arch.is_native() {
            command.env("LD_TRACE_LOADED_OBJECTS", "1");
        } else {
            command.env("QEMU_SET_ENV", "LD_TRACE_LOADED_OBJECTS=1");
        }
        let paths = libraries(&String::from_utf8(docs::output(&mut command)?)?);
        let paths = paths.iter().map(|path| path.trim_start_matches('/'));
        paths.map(|path| Ok(Entry::program(path, read(&arch.system_root().join(path))?))).collect()
    }
}

/// Returns the architecture of a 64-bit little-endian program, and whether it needs no dynamic loader.
fn parse_elf(headers: &[u8]) -> Option<(Arch, bool)> {
    const PT_INTERP: [u8; 4] = 3_u32.to_le_bytes();
    let short = |at: usize| Some(usize::from(u16::from_le_bytes(*headers.get(at..)?.first_chunk()?)));
    let arch = match (headers.first_chunk()?, short(18)?) {
        (b"\x7fELF\x02\x01", 62) => Arch::X86_64,
        (b"\x7fELF\x02\x01", 183) => Arch::Aarch64,
        _ => return None,
    };
    let offset = usize::try_from(u64::from_le_bytes(*headers.get(32..)?.first_chunk()?)).ok()?;
    let segments = headers.get(offset..)?.get(..56 * short(56)?)?;
    Some((arch, !segments.chunks(56).any(|segment| segment.starts_with(&PT_INTERP))))
}

/// The paths in the answer of `ldd`: `libc.so.6 => /lib/libc.so.6 (0x…)`, and `/lib64/ld-linux.so.2 (0x…)`.
fn libraries(text: &str) -> Vec<String> {
    let path = |line: &str| {
        let (path, _) = line.trim().rsplit_once(" (0x")?;
        let path = path.rsplit_once("=> ").map_or(path, |(_, path)| path);
        path.starts_with('/').then(|| path.to_owned())
    };
    text.lines().filter_map(path).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_are_found_in_both_forms() {
        let text = "\tlinux-vdso.so.1 (0x00007ffd)\n\tlibc.so.6 => /lib/x86_64-linux-gnu/libc.so.6 (0x00007f)\n\t/lib64/ld-linux-x86-64.so.2 (0x00007f)\n";
        assert_eq!(libraries(text), ["/lib/x86_64-linux-gnu/libc.so.6", "/lib64/ld-linux-x86-64.so.2"]);
        assert!(libraries("\tstatically linked\n").is_empty());
    }
}
