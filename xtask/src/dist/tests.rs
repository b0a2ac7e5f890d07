//! Tests with small stand-ins for the binary, whose real build takes too long.

mod install;

use std::process::Command;

use dhow_testing::{CommandExt as _, skip};

use super::*;

fn parts() -> Parts {
    Parts {
        binary: b"\x7fELF GLIBC_2.9\0 GLIBC_2.34\0".to_vec(),
        is_static: false,
        licence: b"Apache".to_vec(),
        manual: vec![("dhow.1".to_owned(), b".TH dhow 1".to_vec())],
        completions: vec![("bash", b"complete".to_vec()), ("zsh", Vec::new()), ("fish", Vec::new())],
        samples: vec![("hello-http/hello-http.wasm", b"\0asm".to_vec())],
        node_runtime: vec![("usr/lib/node/node=fs+promises".to_owned(), b"code".to_vec())],
    }
}

fn find_program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let found = std::env::split_paths(&path).map(|dir| dir.join(name)).find(|file| file.is_file());
    if found.is_none() {
        skip(format!("`{name}` is not installed: run `.ci/install system`"));
    }
    found
}

fn generate_key(path: &Path, curve: &str) {
    let mut openssl = Command::new("openssl");
    openssl.args(["genpkey", "-algorithm", "EC", "-pkeyopt", &format!("ec_paramgen_curve:{curve}"), "-out"]).arg(path);
    assert!(openssl.output_in_time().unwrap().status.success());
}

fn options(arguments: &str) -> Options {
    let command = <Options as clap::Args>::augment_args(clap::Command::new("dist").no_binary_name(true));
    clap::FromArgMatches::from_arg_matches(&command.get_matches_from(arguments.split_whitespace())).unwrap()
}

#[test]
fn a_binary_above_the_limit_is_not_packaged() {
    for build in Build::all() {
        let (binary, limit) = (tempfile::NamedTempFile::new().unwrap(), SizeLimits::of(build).binary);
        let machine = if build.arch == Arch::X86_64 { 62 } else { 183 };
        fs::write(&binary, [b"\x7fELF\x02\x01".as_slice(), &[0; 12], &[machine]].concat()).unwrap();
        let flag = match build.variant {
            Variant::Full => "--binary",
            Variant::Small => "--agent",
            Variant::Slim => "--slim",
        };
        let options = options(&format!("{flag} {}", binary.path().display()));
        binary.as_file().set_len(limit).unwrap();
        assert_eq!(options.prebuilt().unwrap()[0].build, build);
        binary.as_file().set_len(limit + 1).unwrap();
        let error = run(&options, |_| {}).unwrap_err().to_string();
        assert!(error.contains(&format!("the limit is {limit}")), "{build}: {error}");
    }
}

#[test]
fn only_what_is_not_given_is_compiled() {
    // `@` is this machine's architecture.
    let builds = |names: &str| -> Vec<Build> {
        let names = names.replace('@', std::env::consts::ARCH);
        names.split_whitespace().map(|name| Build::all().find(|build| build.short_name() == name).unwrap()).collect()
    };
    for (arguments, given, compiled) in [
        ("", "", "x86_64-full x86_64-small x86_64-slim aarch64-full aarch64-small aarch64-slim"),
        ("", "@-full", ""),
        ("--only aarch64-small,x86_64-full,x86_64-small --no-test", "", "x86_64-full x86_64-small aarch64-small"),
        ("--only packages", "", "x86_64-full aarch64-full"),
        ("--only agent", "@-full", "x86_64-small x86_64-slim aarch64-small aarch64-slim"),
        ("--only packages", "@-full", ""),
        ("--only agent", "@-small", ""),
        ("--only @-slim", "", "@-full @-slim"),
        ("--only @-slim --no-test", "", "@-slim"),
        ("--only @-slim", "@-full", "@-slim"),
        ("--only @-full,@-small", "@-small", "@-full"),
    ] {
        let options = options(&arguments.replace('@', std::env::consts::ARCH));
        assert_eq!(options.to_compile(&builds(given)), builds(compiled), "`{arguments}` with `{given}`");
    }
    assert!(parse_selector("small").unwrap_err().contains("x86_64-small"));
}

#[test]
fn a_binary_is_built_once_for_each_state_of_the_sources() {
    let Some(_) = find_program("git") else { return };
    let (root, home) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let git = |args: &[&str]| cargo::check(Command::new("git").args(args).current_dir(&root)).unwrap();
    git(&["init", "--quiet"]);
    fs::create_dir_all(root.path().join("xtask/src/dist")).unwrap();
    let (output, count) = (home.path().join("dhow"), std::cell::Cell::new(0));
    let compile = |text: String| {
        count.set(count.get() + 1);
        Ok(fs::write(&output, text).map(|()| output.clone())?)
    };
    for (file, text, wanted, built, state) in [
        ("main.rs", "1", 3, 3, "1"),
        ("main.rs", "1", 6, 3, "1"),
        ("xtask/src/dist.rs", "limit", 6, 0, "1"),
        ("main.rs", "2", 2, 2, "2"),
        ("main.rs", "1", 6, 0, "1"),
        ("xtask/src/dist/zig.rs", "flag", 1, 1, "flag"),
    ] {
        git(&["add", "--all"]);
        fs::write(root.path().join(file), text).unwrap();
        let kept = Builds::open(root.path(), home.path()).unwrap();
        let get = |build| (build, kept.get(build, || compile(format!("{build} {text}"))).unwrap());
        for (build, path) in Build::all().take(wanted).map(get).collect::<Vec<_>>() {
            assert_eq!(fs::read_to_string(path).unwrap(), format!("{build} {state}"));
        }
        let first = fs::read_to_string(home.path().join("bin/x86_64-full")).unwrap();
        assert_eq!((count.take(), first), (built, format!("the full binary for x86_64 {state}")), "{file} {text}");
        assert_eq!(home.path().join("bin/aarch64-full").exists(), wanted > 3);
    }
    let kept = Builds::open(root.path(), home.path()).unwrap();
    assert!(Builds::open(root.path(), home.path()).is_err());
    let edit = || fs::write(root.path().join("main.rs"), "3").map_err(Into::into).and_then(|()| compile(String::new()));
    let error = kept.get(Build::all().last().unwrap(), edit).unwrap_err().to_string();
    assert!(error.contains("have changed") && !kept.dir.join("aarch64-slim").exists(), "{error}");
}

#[test]
fn bad_input_is_refused_before_any_work() {
    let (Some(_), Some(xz)) = (find_program("openssl"), find_program("xz")) else { return };
    let dir = tempfile::tempdir().unwrap();
    generate_key(&dir.path().join("p384"), "P-384");
    std::os::unix::fs::symlink(xz, dir.path().join("xz")).unwrap();
    for (name, machine) in [("arm", 183), ("riscv", 243)] {
        fs::write(dir.path().join(name), [&b"\x7fELF\x02\x01"[..], &[0; 12], &[machine], &[0; 45]].concat()).unwrap();
    }
    for (arguments, expected) in [
        ("--binary @/p384", "not an ELF program"),
        ("--binary @/riscv", "not an ELF program"),
        ("--binary x86_64=@/arm", "is for aarch64"),
        ("--agent aarch64=@/arm --agent @/arm", "given twice"),
        ("--agent @/arm", "control node"),
        ("--agent @/arm --only packages", "excludes all"),
        ("--binary @/xz --key @/p384", "P-256"),
        ("--binary @/xz --key @/none", "not a file"),
        ("--binary @/xz --base-url https://a/'b", "HTTP address"),
        ("--binary @/xz", "but this checkout is"),
    ] {
        let options = options(&format!("{arguments} --out @/out").replace('@', dir.path().to_str().unwrap()));
        let error = run(&options, |_| {}).unwrap_err().to_string();
        assert!(error.contains(expected) && !dir.path().join("out").exists(), "{arguments}: {error}");
    }
}

#[test]
fn a_release_replaces_only_a_release_and_only_when_finished() {
    let dir = tempfile::tempdir().unwrap();
    let with = |name| {
        let mut folder = Folder::open(dir.path())?;
        folder.add(name, b"").map(|_| folder)
    };
    for name in ["dhow-1", "dhow-2"] {
        with(name).unwrap().finish(None, &|_| {}).unwrap();
    }
    drop(with("dhow-3").unwrap());
    assert_eq!(list(dir.path()).unwrap(), ["SHA256SUMS", "dhow-2"]);
    fs::write(dir.path().join("dhow.key"), "").unwrap();
    assert!(with("dhow-4").is_err_and(|error| error.to_string().contains("dhow.key` is not part of a release")));
}

#[test]
fn the_chart_has_the_version_of_the_workspace() {
    chart::package(&cargo::root().unwrap().join("deploy/chart")).unwrap();
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("Chart.yaml"), format!("version: {VERSION}\nappVersion: 0.0.1\n")).unwrap();
    assert!(chart::package(dir.path()).unwrap_err().to_string().contains("appVersion"));
}

#[test]
fn the_archive_has_one_directory() {
    let bytes = archive::tar("dhow-1", &parts()).unwrap();
    let mut archive = ::tar::Archive::new(&bytes[..]);
    let mut found = Vec::new();
    for entry in archive.entries().unwrap() {
        let entry = entry.unwrap();
        found.push((entry.path().unwrap().display().to_string(), entry.header().mode().unwrap()));
    }
    assert!(found.contains(&("dhow-1/dhow".to_owned(), 0o755)), "{found:?}");
    assert!(found.contains(&("dhow-1/systemd/dhow-agent.service".to_owned(), 0o644)), "{found:?}");
    assert!(found.iter().all(|(path, _)| path.starts_with("dhow-1/")), "{found:?}");
}

#[test]
fn dpkg_takes_the_package() {
    let Some(_) = find_program("xz") else { return };
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("dhow.deb");
    fs::write(&path, deb::package(&parts(), Arch::X86_64, Effort::Fast).unwrap()).unwrap();
    let dpkg = |args: &[&str]| Command::new("dpkg-deb").args(args).arg(&path).output_in_time();
    let Ok(fields) = dpkg(&["--field"]) else {
        return skip("`dpkg-deb` is not installed");
    };
    let fields = String::from_utf8(fields.stdout).unwrap();
    assert!(fields.contains("Package: dhow\n") && fields.contains("Depends: libc6 (>= 2.34)"), "{fields}");
    let files = String::from_utf8(dpkg(&["--contents"]).unwrap().stdout).unwrap();
    for path in ["usr/bin/dhow", "usr/lib/systemd/system/dhow-server.service", "usr/share/man/man1/dhow.1.gz"] {
        assert!(files.contains(path), "{path} in {files}");
    }
    assert!(files.contains("usr/share/dhow-node-runtime/usr/lib/node/node=fs+promises"), "{files}");
    assert!(files.contains("usr/share/dhow-samples/hello-http/hello-http.wasm"), "{files}");

    fs::write(&path, deb::package(&Parts { is_static: true, ..parts() }, Arch::Aarch64, Effort::Fast).unwrap())
        .unwrap();
    let fields = String::from_utf8(dpkg(&["--field"]).unwrap().stdout).unwrap();
    assert!(fields.contains("Architecture: arm64\n") && !fields.contains("Depends"), "{fields}");
}

/// An alias crashes LLVM in the builds of the small and slim agents.
#[test]
fn our_memcmp_is_not_an_alias() {
    let dir = tempfile::tempdir().unwrap();
    let source = fs::read_to_string(cargo::root().unwrap().join("cli/src/memcmp.rs")).unwrap();
    fs::write(dir.path().join("static.rs"), source.replace(r#"target_env = "musl""#, "all()")).unwrap();
    let mut rustc = Command::new("rustc");
    rustc.args(["--edition=2024", "--crate-type=lib", "-Copt-level=z", "--emit=llvm-ir", "--out-dir"]).arg(dir.path());
    cargo::check(rustc.arg(dir.path().join("static.rs"))).unwrap();
    let code = fs::read_to_string(dir.path().join("static.ll")).unwrap();
    assert!(code.contains(" @memcmp(") && !code.contains(" alias "), "{code}");
}
