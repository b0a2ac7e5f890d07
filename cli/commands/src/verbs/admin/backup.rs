//! `dhow backup`: writes the whole state of the cluster to a file or to S3.

use super::backup_place::Object;
use super::{backup_earlier, backup_receipt};
use crate::kube::Global;
use crate::output;
use anyhow::{Context as _, anyhow, bail};
use bytes::Bytes;
use dhow_cli_core::members;
use dhow_server::{IfDamaged, PieceReader, VolumeList};
use dhow_types::Time;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use http::Method;
use http_body_util::BodyExt as _;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

/// The word that selects a verification. It is no subcommand, because alone it is the name of an output file.
const VERIFY: &str = "verify";

/// The extension of a backup that lacks volumes or writes, or has damaged files, and would have replaced another.
const INCOMPLETE: &str = "incomplete";

/// The extension of the backup with the current data of damaged claims. They may replace this one.
const AFTER_DAMAGE: &str = "after-damage";

/// Pieces that wait between the check of a backup and its destination; then the download waits.
const PIECES_QUEUE_MAX: usize = 16;

/// Where to.
#[derive(Clone, clap::Args)]
#[command(
    override_usage = "dhow backup [OPTIONS] <FILE>\n       dhow backup verify [OPTIONS] <BACKUP>",
    group = clap::ArgGroup::new("reads-volumes").args(["volumes", "backup"]),
    group = clap::ArgGroup::new("decrypts").args(["data_dir", "backup"]),
)]
pub(crate) struct Args {
    /// The output file, or an S3 object as `https://HOST/BUCKET[/PREFIX]/NAME`; an existing one is replaced only when the
    /// backup is complete
    file: PathBuf,
    /// After `verify`: a file or an S3 object to check as a restore would; needs no cluster
    #[arg(conflicts_with = "no_images")]
    backup: Option<PathBuf>,
    /// Exclude the images in the cluster's registry
    #[arg(long)]
    no_images: bool,
    /// Include the data of local and replicated volumes [default: only in a cluster with safe defaults]
    #[arg(long, conflicts_with = "data_dir", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    volumes: Option<bool>,
    /// Accept a backup with volumes that could not be read or have damaged files, with a warning; keep their data from
    /// the backup that it replaces
    #[arg(long, requires = "reads-volumes")]
    skip_unavailable: bool,
    /// Read the data directory of a stopped control node instead of calling the API; needs no quorum
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The encryption key file of that control node or of the backup to verify, if the key is stored separately
    #[arg(long, value_name = "FILE", requires = "decrypts")]
    encryption_key_file: Option<PathBuf>,
}

/// A backup that has reached its destination.
struct Stored {
    place: PathBuf,
    size: u64,
    /// True for a pipe or a device, which may be the standard output.
    is_stream: bool,
    received: Received,
}

/// The facts that the download of a backup reveals.
#[derive(Default)]
struct Received {
    /// `None` from a control node of 0.6 or earlier, which takes no receipt.
    began: Option<Time>,
    volumes: VolumeList,
}

/// The handling of a backup that lacks a volume or has damaged files.
#[derive(Clone, Copy, PartialEq)]
enum IfIncomplete {
    Keep,
    Abort,
}

pub(crate) async fn run(mut args: Args, global: &Global) -> anyhow::Result<()> {
    match (args.file.as_os_str() == VERIFY, &args.backup) {
        (true, Some(backup)) => {
            let volumes = super::backup_verify::run(backup, args.encryption_key_file.as_deref()).await?;
            return require_complete(&args, backup, &volumes);
        }
        (false, Some(_)) => {
            let message = "expected `dhow backup FILE` or `dhow backup verify BACKUP`\n";
            clap::Error::raw(clap::error::ErrorKind::UnknownArgument, message).exit()
        }
        (true, None) => output::note("warning: writing to the file `verify`; to check a backup, add its name"),
        (false, None) => {}
    }
    if let Some(data_dir) = &args.data_dir {
        anyhow::ensure!(Object::at(&args.file)?.is_none(), "--data-dir writes only to a file");
        return back_up_stopped(&args, data_dir);
    }
    if args.volumes.is_none() {
        // A user who may only fetch backups cannot read the label, and is told which claims the backup omits.
        args.volumes = Some(crate::hardening::defaults(&global.session()?.client).await.is_ok_and(|it| it.is_some()));
    }
    let Stored { place, received, .. } = store(&args, global).await?;
    let result = require_complete(&args, &place, &received.volumes);
    if received.volumes.has_withheld() {
        let beside =
            Args { file: args.file.with_added_extension(AFTER_DAMAGE), skip_unavailable: true, ..args.clone() };
        output::note(format!("saving the current data of damaged claims to `{}`", beside.file.display()));
        let current = store(&beside, global).await?;
        require_complete(&beside, &current.place, &current.received.volumes)?;
    }
    if place == args.file {
        return result;
    }
    let retried = || anyhow!("a volume failed at first, so the complete backup is in `{}`", place.display());
    Err(result.err().unwrap_or_else(retried).context(format!("`{}` was not replaced", args.file.display())))
}

/// Makes one backup, prints its place, and confirms it.
async fn store(args: &Args, global: &Global) -> anyhow::Result<Stored> {
    let object = Object::at(&args.file)?;
    let stored = match object {
        Some(object) => to_object(args, global, object).await?,
        None => to_file(args, global).await?,
    };
    let Stored { place, size, is_stream, received: Received { began, volumes } } = &stored;
    if !is_stream {
        output::line(format!("backup: {}, {}", place.display(), members::bytes(*size)));
    }
    if began.is_some() {
        let volumes_at = began.filter(|_| args.volumes == Some(true));
        if let Err(error) = backup_receipt::send(&global.session()?.client, place, *size, volumes_at, volumes).await {
            output::note(format!("warning: the backup is written, but `dhow status` does not count it: {error:#}"));
        }
    }
    Ok(stored)
}

/// Names the volumes that a backup lacks, has only kept or has saved with damage, and fails unless the user accepts that.
fn require_complete(args: &Args, place: &Path, volumes: &VolumeList) -> anyhow::Result<()> {
    volumes.deleted.iter().for_each(|name| output::note(format!("{name} was deleted before its data was read")));
    for (name, time, why) in &volumes.kept {
        output::note(format!("warning: {name} is kept from the backup of {}: {why}", time.to_rfc3339()));
    }
    volumes.damaged.iter().for_each(|(name, files)| output::note(format!("warning: {name} has {files}")));
    let lacking: Vec<_> = volumes.lacking.iter().map(|(name, why)| format!("{name}: {why}")).collect();
    anyhow::ensure!(
        lacking.is_empty() || args.skip_unavailable,
        "{} of the volumes cannot be read: {}; `{}` has everything else, and --skip-unavailable accepts that",
        lacking.len(),
        lacking.join("; "),
        place.display()
    );
    anyhow::ensure!(
        volumes.kept.is_empty() || args.skip_unavailable,
        "`{}` has only earlier data for {} of the volumes; --skip-unavailable accepts that",
        place.display(),
        volumes.kept.len()
    );
    anyhow::ensure!(
        volumes.damaged.is_empty() || args.skip_unavailable,
        "{} of the volumes have damaged files; `{}` has all that could be read, and --skip-unavailable accepts that",
        volumes.damaged.len(),
        place.display()
    );
    lacking.iter().for_each(|volume| output::note(format!("warning: the backup lacks {volume}")));
    Ok(())
}

impl Args {
    fn needs_all_volumes(&self) -> bool {
        self.volumes == Some(true) && !self.skip_unavailable
    }

    /// Returns true if damaged data must not replace the volumes of an earlier backup.
    fn protects_earlier(&self) -> bool {
        self.volumes == Some(true) && self.file.extension().is_none_or(|it| it != AFTER_DAMAGE)
    }
}

async fn to_file(args: &Args, global: &Global) -> anyhow::Result<Stored> {
    let earlier = args.file.canonicalize().ok().filter(|path| args.needs_all_volumes() && path.is_file());
    let mut place = earlier.as_ref().map_or_else(|| args.file.clone(), |path| path.with_added_extension(INCOMPLETE));
    let mut received = Received::default();
    let content = checked_download(args, global, IfIncomplete::Keep, &mut received).await?;
    let (size, is_file) = write(&place, content).await?;
    if let Some(earlier) = earlier.filter(|_| received.volumes.is_complete()) {
        let renamed = std::fs::rename(&place, &earlier);
        let synced = renamed.and_then(|()| earlier.parent().map_or(Ok(()), dhow_files::sync_directory));
        synced.with_context(|| format!("renaming `{}` to `{}`", place.display(), earlier.display()))?;
        place.clone_from(&args.file);
    }
    Ok(Stored { place, size, is_stream: !is_file, received })
}

async fn to_object(args: &Args, global: &Global, Object { bucket, mut key }: Object) -> anyhow::Result<Stored> {
    if bucket.url().starts_with("http:") {
        output::note("warning: the backup contains the cluster's keys and is uploaded without TLS");
    }
    let mut place = args.file.clone();
    let mut received = Received::default();
    // Credentials that may only write cannot tell whether there is an earlier backup.
    if args.needs_all_volumes() && !matches!(bucket.head(&key).await, Ok(None)) {
        let size = bucket.upload(&key, checked_download(args, global, IfIncomplete::Abort, &mut received).await?).await;
        let lacking = received.volumes.lacking.first().map(|(name, why)| format!("{name}: {why}"));
        let damaged = received.volumes.damaged.first().map(|(name, files)| format!("{name}: {files}"));
        let Some(fault) = lacking.or(damaged) else {
            return Ok(Stored { place, size: size?, is_stream: false, received });
        };
        // S3 cannot rename an upload.
        (place, key) = (place.with_added_extension(INCOMPLETE), format!("{key}.{INCOMPLETE}"));
        output::note(format!("starting again as `{key}`, because of {fault}"));
    }
    let size = bucket.upload(&key, checked_download(args, global, IfIncomplete::Keep, &mut received).await?).await?;
    Ok(Stored { place, size, is_stream: false, received })
}

/// Downloads the backup and checks its volumes on the way. The stream ends only once their list is in `received`.
async fn checked_download<'a>(
    args: &Args,
    global: &Global,
    if_incomplete: IfIncomplete,
    received: &'a mut Received,
) -> anyhow::Result<BoxStream<'a, io::Result<Bytes>>> {
    let earlier = if args.skip_unavailable { backup_earlier::read(&args.file).await? } else { None };
    let (began, content) = download(args, global).await?;
    received.began = began;
    let volumes = &mut received.volumes;
    let mut content = content.fuse().boxed();
    if let Some(earlier) = &earlier {
        let if_damaged = if args.protects_earlier() { IfDamaged::KeepEarlier } else { IfDamaged::Replace };
        content = backup_earlier::fill_in(content, earlier.clone(), args.file.clone(), if_damaged);
    }
    if args.volumes != Some(true) {
        return Ok(content);
    }
    let (send, mut pieces) = tokio::sync::mpsc::channel(PIECES_QUEUE_MAX);
    let runtime = tokio::runtime::Handle::current();
    let aborts = if_incomplete == IfIncomplete::Abort;
    let checking = tokio::task::spawn_blocking(move || {
        let next = async |content: &mut BoxStream<'static, io::Result<Bytes>>| {
            let piece = tokio::select! {
                piece = content.try_next() => piece?,
                () = send.closed() => None,
            };
            if let Some(piece) = &piece {
                send.send(Ok(piece.clone())).await.map_err(|_| io::ErrorKind::BrokenPipe)?;
            }
            io::Result::Ok(piece)
        };
        let mut input = PieceReader::new(|| runtime.block_on(next(&mut content)));
        let list = VolumeList::read(&mut input, if aborts { 1 } else { usize::MAX })?;
        if !aborts || list.is_complete() {
            io::copy(&mut input, &mut io::sink())?;
        }
        io::Result::Ok(list)
    });
    let verdict = async move {
        *volumes = checking.await??;
        // The control node took this archive for good, so it was not filled in.
        if let Some((name, why)) =
            volumes.lacking.iter().find(|it| earlier.as_ref().and_then(|old| old.find(&it.0)).is_some())
        {
            return Err(io::Error::other(format!("the earlier backup was not replaced, because of {name}: {why}")));
        }
        if aborts && !volumes.is_complete() { Err(io::Error::other("a volume failed")) } else { Ok(Bytes::new()) }
    };
    Ok(stream::poll_fn(move |context| pieces.poll_recv(context)).chain(stream::once(verdict)).boxed())
}

/// Requests the backup, and prints the server's warnings. Returns the time at which it began, and its content.
async fn download(
    args: &Args,
    global: &Global,
) -> anyhow::Result<(Option<Time>, impl Stream<Item = io::Result<Bytes>> + Send + use<>)> {
    let volumes = if args.volumes == Some(true) { "&volumes=available" } else { "" };
    let replaces = args.protects_earlier() && matches!(backup_earlier::written(&args.file).await, Ok(Some(_)));
    let path = format!("/dhow/v1/backup?images={}{volumes}&replaces={replaces}&confirms=true", !args.no_images);
    let client = global.session()?.client;
    let (head, body) = client.stream(Method::GET, &path, "application/octet-stream", None).await?.into_parts();
    if !head.status.is_success() {
        let bytes = body.collect().await.context("reading the server's response")?.to_bytes();
        return Err(dhow_client::refusal(head.status.as_u16(), &bytes).into());
    }
    if args.volumes == Some(true) && !head.headers.contains_key(dhow_server::VOLUMES_HEADER) {
        bail!("the control node cannot back up volumes: upgrade it, or omit --volumes");
    }
    for warning in head.headers.get_all(http::header::WARNING) {
        let text = String::from_utf8_lossy(warning.as_bytes()).replace("\\\"", "\"");
        output::note(format!(
            "warning: {}",
            text.strip_prefix("299 - \"").and_then(|it| it.strip_suffix('"')).unwrap_or(&text)
        ));
    }
    let began = head.headers.get(dhow_server::BEGAN_HEADER).and_then(|ms| ms.to_str().ok()?.parse().ok());
    let content = body.into_data_stream().map_err(move |error| {
        // The connection must outlive the body.
        let _kept = &client;
        io::Error::other(format!(
            "the backup was interrupted and has been discarded; see the control node's log, and try again: {error}"
        ))
    });
    Ok((began.map(Time::from_ms), content))
}

/// Writes the backup. Returns its size, and whether the destination is a regular file.
async fn write(path: &Path, content: impl Stream<Item = io::Result<Bytes>>) -> anyhow::Result<(u64, bool)> {
    let writing = || format!("writing `{}`", path.display());
    // All secrets of the cluster are in it.
    let mut file = output::Target::open(path).with_context(writing)?;
    let mut content = std::pin::pin!(content);
    let mut size = 0;
    while let Some(data) = content.try_next().await? {
        size += u64::try_from(data.len())?;
        tokio::task::block_in_place(|| file.write_all(&data)).with_context(writing)?;
    }
    if size == 0 {
        bail!("the server sent an empty backup, which has been discarded");
    }
    Ok((size, tokio::task::block_in_place(|| file.commit()).with_context(writing)?))
}

fn back_up_stopped(args: &Args, data_dir: &Path) -> anyhow::Result<()> {
    let node = super::recover::open(data_dir, args.encryption_key_file.as_deref())?;
    let keeps_earlier = node.has_gaps() && args.file.is_file();
    let path = &if keeps_earlier { args.file.with_added_extension(INCOMPLETE) } else { args.file.clone() };
    let write = || {
        let mut file = crate::owner::as_caller(path, || output::Target::open(path))?;
        for image in node.back_up(&mut file, !args.no_images)? {
            output::note(format!("warning: image {image} is missing, because it is damaged"));
        }
        file.commit()
    };
    if tokio::task::block_in_place(write).with_context(|| format!("writing `{}`", path.display()))? {
        output::line(format!("backup: {}, {}", path.display(), members::bytes(std::fs::metadata(path)?.len())));
    }
    node.omissions().iter().for_each(|text| output::note(format!("warning: {text}")));
    if !args.no_images {
        super::recover::note_missing_images(&node);
    }
    if node.has_gaps() {
        let kept = if keeps_earlier { format!("`{}` was not replaced: ", args.file.display()) } else { String::new() };
        bail!("{kept}the damaged log may have lost writes; `{}` has all that is intact", path.display());
    }
    Ok(())
}
