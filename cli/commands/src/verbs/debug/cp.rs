//! `dhow cp`: copies files and directories to and from a container, using the `tar` available in every Pod.

use crate::kube::{Global, checked_name};
use crate::output;
use crate::session::archive::Place;
use anyhow::Context as _;
use dhow_cli_core::copy::{Copy, Remote, below, target};
use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

/// From where to where.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The source: a local path, or [NAMESPACE/]POD:PATH
    from: String,
    /// The destination: [NAMESPACE/]POD:PATH if the source is local, otherwise a local path
    to: String,
    /// The container name; required if the Pod has more than one
    #[arg(short, long)]
    container: Option<String>,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let copy = Copy::parse(&args.from, &args.to)?;
    let session = global.session()?;
    let place = |remote: &Remote| -> anyhow::Result<Place<'_>> {
        Ok(Place {
            session: &session,
            namespace: match &remote.namespace {
                Some(name) => checked_name("namespace", name.clone())?,
                None => session.namespace.clone(),
            },
            pod: checked_name("resource", remote.pod.clone())?,
            container: args.container.as_deref(),
        })
    };
    match copy {
        Copy::Up { from, to } => put(&place(&to)?, from, &to.path).await,
        Copy::Down { from, to } => get(&place(&from)?, &from.path, to).await,
    }
}

async fn put(place: &Place<'_>, from: PathBuf, path: &str) -> anyhow::Result<()> {
    // Report an unreadable source before contacting the Pod.
    fs::metadata(&from).with_context(|| format!("reading `{}`", from.display()))?;
    let name = from.canonicalize()?.file_name().map(|name| name.to_string_lossy().into_owned());
    let is_dir = place.run(&["test", "-d", path], None, async |_| ()).await? == 0;
    let to = target(path, is_dir, name.as_deref().unwrap_or("root"));
    place.send(&["tar", "-xmf", "-", "-C", &to.dir], move |archive| pack(&from, &to.name, archive)).await
}

async fn get(place: &Place<'_>, path: &str, to: PathBuf) -> anyhow::Result<()> {
    let asked = path.to_owned();
    place.receive(&["tar", "cf", "-", path], move |archive| unpack(archive, &asked, &to)).await
}

/// Makes an archive with one file or directory. Links below it stay links.
fn pack(from: &Path, name: &str, to: impl Write) -> anyhow::Result<()> {
    let mut builder = tar::Builder::new(to);
    builder.follow_symlinks(false);
    let packed = if fs::metadata(from).is_ok_and(|found| found.is_dir()) {
        builder.append_dir_all(name, from)
    } else {
        fs::File::open(from).and_then(|mut file| builder.append_file(name, &mut file))
    };
    packed.and_then(|()| builder.finish()).with_context(|| format!("reading `{}`", from.display()))
}

/// Writes the files and directories of an archive to `to`; links are passed over, for a pod could lead us by them.
fn unpack(from: impl Read, asked: &str, to: &Path) -> anyhow::Result<()> {
    let mut archive = tar::Archive::new(from);
    let mut passed_over = 0_usize;
    for entry in archive.entries().context("reading the pod's archive")? {
        let mut entry = entry.context("reading the pod's archive")?;
        let name = entry.path().context("reading the pod's archive")?.into_owned();
        let below = below(asked, &name)?;
        let kind = entry.header().entry_type();
        let is_root = below.as_os_str().is_empty();
        let path = if is_root { to.to_owned() } else { to.join(&below) };
        if kind.is_dir() {
            fs::create_dir_all(&path).with_context(|| format!("creating the directory `{}`", path.display()))?;
        } else if kind.is_file() || kind == tar::EntryType::Continuous {
            // A file goes into a directory under its own name.
            let path = match name.file_name() {
                Some(name) if is_root && path.is_dir() => path.join(name),
                _ => path,
            };
            write_file(&mut entry, &path).with_context(|| format!("writing `{}`", path.display()))?;
        } else {
            passed_over += 1;
        }
    }
    if passed_over > 0 {
        output::note(format!("warning: {passed_over} links and special files were not copied"));
    }
    Ok(())
}

fn write_file(entry: &mut impl Read, path: &Path) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    io::copy(entry, &mut fs::File::create(path)?).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What packing makes, unpacked.
    fn through(from: &Path, name: &str, asked: &str, to: &Path) -> anyhow::Result<()> {
        let mut archive = Vec::new();
        pack(from, name, &mut archive)?;
        unpack(archive.as_slice(), asked, to)
    }

    #[test]
    fn what_is_packed_here_is_unpacked_there() {
        let dir = tempfile::tempdir().unwrap();
        let from = dir.path().join("from");
        fs::create_dir_all(from.join("deep/er")).unwrap();
        fs::write(from.join("one"), "1").unwrap();
        fs::write(from.join("deep/er/two"), vec![b'x'; 100_000]).unwrap();
        std::os::unix::fs::symlink("/etc", from.join("out")).unwrap();
        let to = dir.path().join("to");
        through(&from, "copy", "/copy", &to).unwrap();
        assert_eq!(fs::read(to.join("deep/er/two")).unwrap().len(), 100_000);
        assert_eq!(fs::read_to_string(to.join("one")).unwrap(), "1");
        assert!(!to.join("out").exists(), "links are passed over");
        // One file, into a directory and under a name of its own.
        through(&from.join("one"), "one", "x/../one", &to).unwrap_err();
        through(&from.join("one"), "one", "/one", &to.join("deep")).unwrap();
        through(&from.join("one"), "one", "one", &to.join("new/name")).unwrap();
        assert_eq!(fs::read_to_string(to.join("deep/one")).unwrap(), "1");
        assert_eq!(fs::read_to_string(to.join("new/name")).unwrap(), "1");
    }

    #[test]
    fn an_archive_that_is_cut_off_or_leads_elsewhere_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let mut builder = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(1);
        header.set_mode(0o644);
        header.set_cksum();
        builder.append_data(&mut header, "data/elsewhere", &b"x"[..]).unwrap();
        let archive = builder.into_inner().unwrap();
        let error = unpack(archive.as_slice(), "/data/x", dir.path()).unwrap_err();
        assert!(error.to_string().contains("`data/elsewhere`, which was not requested"), "{error}");
        assert!(unpack(&archive[..300], "/data", dir.path()).is_err());
        unpack(archive.as_slice(), "/data", dir.path()).unwrap();
        assert!(dir.path().join("elsewhere").is_file());
    }
}
