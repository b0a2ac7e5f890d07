//! The Debian package: an `ar` archive of two compressed tar archives.

use super::VERSION;
use super::archive::{DEFAULTS, Parts, UNITS};
use super::binary::Arch;
use super::pack::{Effort, Entry, gzip, tar, xz};

const SYSUSERS: &str = include_str!("../../debian/sysusers.conf");

/// The whole package.
pub(super) fn package(parts: &Parts, arch: Arch, effort: Effort) -> anyhow::Result<Vec<u8>> {
    let files = files(parts)?;
    let preinst = include_str!("../../debian/preinst.sh").replace("@SYSUSERS@\n", SYSUSERS);
    let control = [
        Entry::file("control", control(parts, arch).into_bytes()),
        Entry::program("preinst", preinst.into()),
        Entry::program("postinst", include_str!("../../debian/postinst.sh").into()),
        Entry::program("prerm", include_str!("../../debian/prerm.sh").into()),
        Entry::program("postrm", include_str!("../../debian/postrm.sh").into()),
    ];
    let mut out = b"!<arch>\n".to_vec();
    for (name, bytes) in [
        ("debian-binary", b"2.0\n".to_vec()),
        ("control.tar.gz", gzip(&tar(&control)?, effort)?),
        ("data.tar.xz", xz(&tar(&files)?, effort)?),
    ] {
        out.extend(format!("{name:<16}{:<12}{:<6}{:<6}{:<8}{:<10}`\n", 0, 0, 0, "100644", bytes.len()).as_bytes());
        out.extend(&bytes);
        // Each member begins at an even place.
        if bytes.len() % 2 == 1 {
            out.push(b'\n');
        }
    }
    Ok(out)
}

fn control(parts: &Parts, arch: Arch) -> String {
    let architecture = arch.debian_name();
    let size = parts.binary.len() / 1024;
    let libc = || libc_version(&parts.binary).map_or("libc6".to_owned(), |minor| format!("libc6 (>= 2.{minor})"));
    // Debian 10 and older have the second name.
    let depends = if parts.is_static { String::new() } else { format!("Depends: {}, libgcc-s1 | libgcc1\n", libc()) };
    format!(
        "Package: dhow\nVersion: {VERSION}\nArchitecture: {architecture}\nMaintainer: The Dhow developers <dhow@localhost>\n\
         Installed-Size: {size}\n{depends}Recommends: ca-certificates\nSection: admin\nPriority: optional\n\
         Description: Kubernetes for WebAssembly\n Runs WebAssembly components as pods, with the API and the clients of Kubernetes.\n"
    )
}

/// The newest minor version of the C library whose functions a binary uses.
fn libc_version(binary: &[u8]) -> Option<u32> {
    const MARK: &[u8] = b"GLIBC_2.";
    let minor = |at: usize| {
        let digits = binary[at + MARK.len()..].iter().take_while(|byte| byte.is_ascii_digit());
        digits.map(|digit| char::from(*digit)).collect::<String>().parse().ok()
    };
    // The names of dynamic symbols are at the start of the file.
    (0..binary.len().min(1 << 20)).filter(|at| binary[*at..].starts_with(MARK)).filter_map(minor).max()
}

fn files(parts: &Parts) -> anyhow::Result<Vec<Entry>> {
    let mut files = vec![
        Entry::program("usr/bin/dhow", parts.binary.clone()),
        Entry::file("usr/share/doc/dhow/copyright", parts.licence.clone()),
    ];
    for (page, text) in &parts.manual {
        files.push(Entry::file(format!("usr/share/man/man1/{page}.gz"), gzip(text, Effort::Best)?));
    }
    for (shell, text) in &parts.completions {
        let path = match *shell {
            "bash" => "usr/share/bash-completion/completions/dhow",
            "zsh" => "usr/share/zsh/vendor-completions/_dhow",
            _ => "usr/share/fish/vendor_completions.d/dhow.fish",
        };
        files.push(Entry::file(path, text.clone()));
    }
    for (path, bytes) in &parts.samples {
        files.push(Entry::file(format!("usr/share/dhow-samples/{path}"), bytes.clone()));
    }
    for (path, bytes) in &parts.node_runtime {
        files.push(Entry::file(format!("usr/share/dhow-node-runtime/{path}"), bytes.clone()));
    }
    files.extend(UNITS.map(|(unit, text)| Entry::file(format!("usr/lib/systemd/system/{unit}"), text.into())));
    files.push(Entry::file("usr/lib/sysusers.d/dhow.conf", SYSUSERS.into()));
    files.extend(DEFAULTS.map(|(file, text)| Entry::file(format!("usr/share/dhow/{file}.default"), text.into())));
    Ok(files)
}
