//! Compiles the static binaries of a release, with Zig as the C compiler, and Rust's own musl and LLD.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::binary::{Arch, Build, Variant};
use super::{digest, read};
use crate::cargo::{self, check};
use crate::docs;

/// Lets the kernel randomize the binary's addresses. Rust does not do that for static AArch64 binaries, so these flags
/// name the startup files themselves.
const STATIC_PIE: [&str; 7] =
    ["-pie", "--no-dynamic-linker", "-l:rcrt1.o", "-l:crti.o", "-l:crtbeginS.o", "-l:crtendS.o", "-l:crtn.o"];
/// Merges identical functions, which Zig's linker cannot, and packs the relocations.
const SMALLER: [&str; 2] = ["--icf=all", "-zpack-relative-relocs"];
/// Keeps the largest binary within its size limit. Link-time optimization inlines functions of other crates up to this
/// many instructions. The default of 100 adds about 4 MB, and 20 costs 4 % of the HTTP rate.
const LESS_INLINING: &str = "-Cllvm-args=-import-instr-limit=30";
/// When it optimizes AArch64 code for size, LLVM moves repeated instructions into new functions, but ignores the 28 bytes
/// of unwind tables that each one needs. Counting them makes an agent about 3 % smaller.
const LESS_OUTLINING: &str = "-Cllvm-args=-outliner-benefit-threshold=28";
/// Makes the archive of the slim x86-64 agent smaller. It turns off the late pass that moves constants
/// and addresses out of loops.
const LESS_HOISTING: &str = "-Cllvm-args=-disable-machine-licm";
/// Stands in for the root of Zig's runtime library, which `memcpy` and `memmove` import. The real one also exports
/// hundreds of other functions, which would replace musl's and Rust's.
const COPY_FUNCTIONS_ROOT: &str = r#"
pub const panic = @import("std").debug.no_panic;
pub const test_safety = false;
pub const PreferredLoadStoreElement = @Vector(16, u8);
pub inline fn symbol(comptime function: *const anyopaque, comptime name: []const u8) void {
    @export(function, .{ .name = name, .visibility = .hidden });
}
comptime {
    _ = @import("compiler_rt/memcpy.zig");
    _ = @import("compiler_rt/memmove.zig");
}
"#;
/// The linker script for [`order_functions`].
pub(super) const HOT_FUNCTIONS: &str = "xtask/hot-functions.ld";

/// Fails with a list of all missing tools.
pub(super) fn check_tools(builds: &[Build]) -> anyhow::Result<()> {
    let mut hints = std::collections::BTreeSet::new();
    let zig = || docs::output(Command::new("cargo-zigbuild").args(["zig", "cc", "--", "--version"]));
    if !builds.is_empty() && zig().and_then(|_| zig_dir()).is_err() {
        hints.insert("\nhint: pip install -r xtask/release-tools.txt".to_owned());
    }
    for target in builds.iter().map(|build| rust_target(build.arch)) {
        if !rust_libraries(&target)?.is_dir() {
            hints.insert(format!("\nhint: rustup target add {target}"));
        }
    }
    ensure!(hints.is_empty(), "a release needs Zig, `cargo-zigbuild` and Rust's targets{}", String::from_iter(hints));
    Ok(())
}

/// Builds a binary, and returns its path.
pub(super) fn compile(build: Build) -> anyhow::Result<PathBuf> {
    let (profile, features) = match build.variant {
        Variant::Full => ("dist", &[][..]),
        Variant::Small => ("small", &["--no-default-features", "--features=services,snapshots"][..]),
        Variant::Slim => ("small", &["--no-default-features", "--features=slim"][..]),
    };
    let target = rust_target(build.arch);
    let out = cargo::target_dir()?.join(&target);
    let mut command = cargo::command("cargo-zigbuild")?;
    command.args(["rustc", "--locked", "--package", "dhow", "--bin", "dhow", "--profile", profile]).args(features);
    command.args(["--target", &target, "--", "-Clinker=rust-lld", "-Clink-self-contained=no"]);
    command.arg(format!("-Lnative={}/self-contained", rust_libraries(&target)?.display()));
    command.args(STATIC_PIE.iter().chain(&SMALLER).map(|flag| format!("-Clink-arg={flag}")));
    if build.arch == Arch::Aarch64 {
        // Many boards have this processor, which can compute a wrong address in a rare sequence of instructions.
        command.arg("-Clink-arg=--fix-cortex-a53-843419");
        command.args((build.variant != Variant::Full).then_some(LESS_OUTLINING));
    } else if build.variant == Variant::Full {
        command.arg(LESS_INLINING).args(compile_copy_functions(&out.join("zig"))?).args(order_functions(&out)?);
    } else if build.variant == Variant::Slim {
        command.arg(LESS_HOISTING);
    }
    check(&mut command)?;
    Ok(out.join(profile).join("dhow"))
}

/// Returns the flags that place the functions of a request next to each other, and that write the map from which their
/// list is made. Spread over the whole binary, they cost about 5 % of the HTTP rate.
fn order_functions(dir: &Path) -> anyhow::Result<[String; 2]> {
    let script = read(&cargo::root()?.join(HOT_FUNCTIONS))?;
    // Cargo links again only if a flag has changed.
    let copy = dir.join(format!("hot-{}.ld", &digest(&script)[..12]));
    fs::write(&copy, script).with_context(|| format!("writing `{}`", copy.display()))?;
    Ok([format!("-Clink-arg=--script={}", copy.display()), format!("-Clink-arg=-Map={}/dhow.map", dir.display())])
}

/// Compiles Zig's `memcpy` and `memmove` for x86-64, and returns the flags that link them in place of musl's. Those are
/// slow for short copies, which adds about 2 % to the processor time of a request.
fn compile_copy_functions(dir: &Path) -> anyhow::Result<[String; 2]> {
    let zig_dir = zig_dir()?;
    let sources = dir.join("compiler_rt");
    fs::create_dir_all(&sources).with_context(|| format!("creating `{}`", sources.display()))?;
    for name in ["memcpy.zig", "memmove.zig"] {
        let original = zig_dir.join("lib/compiler_rt").join(name);
        fs::copy(&original, sources.join(name)).with_context(|| format!("copying `{}`", original.display()))?;
    }
    let root = dir.join("compiler_rt.zig");
    fs::write(&root, COPY_FUNCTIONS_ROOT).with_context(|| format!("writing `{}`", root.display()))?;
    let mut zig = Command::new(zig_dir.join("zig"));
    zig.args(["build-lib", "-OReleaseFast", "-fPIC", "-fstrip", "-fno-builtin", "-target", "x86_64-linux-musl"]);
    // The linker script selects the library by the start of this name.
    check(zig.args(["--name", "memcpy"]).arg(root).current_dir(dir))?;
    Ok([format!("-Lnative={}", dir.display()), "-lstatic=memcpy".to_owned()])
}

fn zig_dir() -> anyhow::Result<PathBuf> {
    printed_path(Command::new("python3").args(["-c", "import ziglang; print(ziglang.__path__[0])"]))
}

fn rust_libraries(target: &str) -> anyhow::Result<PathBuf> {
    printed_path(Command::new("rustc").args(["--print", "target-libdir", "--target", target]))
}

fn printed_path(command: &mut Command) -> anyhow::Result<PathBuf> {
    Ok(String::from_utf8(docs::output(command)?)?.trim().into())
}

fn rust_target(arch: Arch) -> String {
    format!("{}-unknown-linux-musl", arch.name())
}
