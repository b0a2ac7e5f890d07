//! `dhow backup`: writes the whole state of the cluster to a file or to S3.

use super::backup_place::Object;
use crate::kube::Global;
use crate::output;
use anyhow::{Context as _, bail};
use bytes::Bytes;
use dhow_cli_core::members;
use dhow_server::{VolumePart, VolumeReader};
use futures_util::{Stream, TryStreamExt as _};
use http::Method;
use http_body_util::BodyExt as _;
use std::io::{self, Read, Write as _};
use std::path::{Path, PathBuf};

/// Where to.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The output file, or an S3 object as `https://HOST/BUCKET[/PREFIX]/NAME`; an existing one is replaced only when the
    /// backup is complete
    file: PathBuf,
    /// Exclude the images in the cluster's registry
    #[arg(long)]
    no_images: bool,
    /// Include the data of local and replicated volumes
    #[arg(long, conflicts_with = "data_dir")]
    volumes: bool,
    /// Leave out the volumes that cannot be read now, instead of failing
    #[arg(long, requires = "volumes")]
    skip_unavailable: bool,
    /// Read the data directory of a stopped control node instead of calling the API; needs no quorum
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The encryption key file of that control node, if the key is stored separately
    #[arg(long, value_name = "FILE", requires = "data_dir")]
    encryption_key_file: Option<PathBuf>,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let object = Object::at(&args.file)?;
    if let Some(data_dir) = &args.data_dir {
        anyhow::ensure!(object.is_none(), "--data-dir writes only to a file");
        return back_up_stopped(&args, data_dir);
    }
    let (path, content) = (&args.file, download(&args, global).await?);
    // Only the backup itself says which volumes it lacks.
    let (copy, mut tee) = io::pipe()?;
    let reading = args.skip_unavailable.then(move || std::thread::spawn(move || note_skipped(copy)));
    let is_read = reading.is_some();
    let content = content.and_then(move |piece| {
        let copied = if is_read { tokio::task::block_in_place(|| tee.write_all(&piece)) } else { Ok(()) };
        std::future::ready(copied.map(|()| piece))
    });
    let size = match object {
        Some(Object { bucket, key }) => {
            if bucket.url().starts_with("http:") {
                output::note("warning: the backup contains the cluster's keys and is uploaded without TLS");
            }
            Some(bucket.upload(&key, content).await?)
        }
        None => write(path, content).await?,
    };
    if let Some(Err(panic)) = reading.map(|thread| tokio::task::block_in_place(|| thread.join())) {
        std::panic::resume_unwind(panic);
    }
    size.into_iter().for_each(|size| output::line(format!("backup: {}, {}", path.display(), members::bytes(size))));
    Ok(())
}

/// Prints a warning for each volume that a backup lacks, and reads it to its end.
fn note_skipped(mut backup: impl Read) {
    // It may have no volumes, and the download reports an interruption.
    if let Ok(mut volumes) = VolumeReader::open(&mut backup) {
        while let Ok(Some((name, part))) = volumes.next_volume() {
            if let VolumePart::Skipped(why) = part {
                output::note(format!("warning: the backup lacks {name}: {why}"));
            }
        }
    }
    let _ended = io::copy(&mut backup, &mut io::sink());
}

/// Requests the backup, and prints the server's warnings.
async fn download(
    args: &Args,
    global: &Global,
) -> anyhow::Result<impl Stream<Item = io::Result<Bytes>> + Send + use<>> {
    let volumes = match (args.volumes, args.skip_unavailable) {
        (false, _) => "",
        (true, false) => "&volumes=all",
        (true, true) => "&volumes=available",
    };
    let path = format!("/dhow/v1/backup?images={}{volumes}", !args.no_images);
    let client = global.session()?.client;
    let (head, body) = client.stream(Method::GET, &path, "application/octet-stream", None).await?.into_parts();
    if !head.status.is_success() {
        let bytes = body.collect().await.context("reading the server's response")?.to_bytes();
        return Err(dhow_client::refusal(head.status.as_u16(), &bytes).into());
    }
    if args.volumes && !head.headers.contains_key(dhow_server::VOLUMES_HEADER) {
        bail!("the control node cannot back up volumes: upgrade it, or omit --volumes");
    }
    for warning in head.headers.get_all(http::header::WARNING) {
        let text = String::from_utf8_lossy(warning.as_bytes()).replace("\\\"", "\"");
        output::note(format!(
            "warning: {}",
            text.strip_prefix("299 - \"").and_then(|it| it.strip_suffix('"')).unwrap_or(&text)
        ));
    }
    Ok(body.into_data_stream().map_err(move |error| {
        // The connection must outlive the body.
        let _kept = &client;
        io::Error::other(format!(
            "the backup was interrupted and has been discarded; see the control node's log, and try again: {error}"
        ))
    }))
}

/// Writes the backup, and returns its size unless the destination is a pipe or a device.
async fn write(path: &Path, content: impl Stream<Item = io::Result<Bytes>>) -> anyhow::Result<Option<u64>> {
    let writing = || format!("writing `{}`", path.display());
    // All secrets of the cluster are in it.
    let mut file = output::Target::open(path).with_context(writing)?;
    let (mut content, mut size) = (std::pin::pin!(content), 0);
    while let Some(data) = content.try_next().await? {
        size += u64::try_from(data.len())?;
        tokio::task::block_in_place(|| file.write_all(&data)).with_context(writing)?;
    }
    if size == 0 {
        bail!("the server sent an empty backup, which has been discarded");
    }
    Ok(tokio::task::block_in_place(|| file.commit()).with_context(writing)?.then_some(size))
}

fn back_up_stopped(args: &Args, data_dir: &Path) -> anyhow::Result<()> {
    let (node, path) = (super::recover::open(data_dir, args.encryption_key_file.as_deref())?, &args.file);
    let write = || {
        let mut file = output::Target::open(path)?;
        node.back_up(&mut file, !args.no_images)?;
        file.commit()
    };
    if tokio::task::block_in_place(write).with_context(|| format!("writing `{}`", path.display()))? {
        output::line(format!("backup: {}, {}", path.display(), members::bytes(std::fs::metadata(path)?.len())));
    }
    if !args.no_images {
        super::recover::note_missing_images(&node);
    }
    Ok(())
}
