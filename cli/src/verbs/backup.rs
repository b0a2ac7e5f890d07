//! `dhow backup`: writes the whole state of the cluster to a file.

use crate::kube::Global;
use crate::output;
use anyhow::{Context as _, bail};
use dhow_cli_core::members;
use http::Method;
use http_body_util::BodyExt as _;
use std::io::Write as _;
use std::path::{Path, PathBuf};

/// Where to.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The output file; an existing file is replaced only when the backup is complete
    file: PathBuf,
    /// Exclude the images in the cluster's registry
    #[arg(long)]
    no_images: bool,
    /// Read the data directory of a stopped control node instead of calling the API; needs no quorum
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The encryption key file of that control node, if the key is stored separately
    #[arg(long, value_name = "FILE", requires = "data_dir")]
    encryption_key_file: Option<PathBuf>,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    if let Some(data_dir) = &args.data_dir {
        return back_up_stopped(&args, data_dir);
    }
    let session = global.session()?;
    let path = &args.file;
    let what = if args.no_images { "/dhow/v1/backup?images=false" } else { "/dhow/v1/backup" };
    let response = session.client.stream(Method::GET, what, "application/octet-stream", None).await?;
    let status = response.status();
    let mut body = response.into_body();
    if !status.is_success() {
        let bytes = body.collect().await.context("reading the server's response")?.to_bytes();
        return Err(dhow_client::refusal(status.as_u16(), &bytes).into());
    }
    let writing = || format!("writing `{}`", path.display());
    // All secrets of the cluster are in it.
    let mut file = output::Target::open(path).with_context(writing)?;
    let mut size = 0;
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.context("the backup was interrupted and has been discarded; try again")?.into_data()
        else {
            continue;
        };
        size += u64::try_from(data.len())?;
        tokio::task::block_in_place(|| file.write_all(&data)).with_context(writing)?;
    }
    if size == 0 {
        bail!("the server sent an empty backup, which has been discarded");
    }
    if tokio::task::block_in_place(|| file.commit()).with_context(writing)? {
        output::line(format!("backup: {}, {}", path.display(), members::bytes(size)));
    }
    Ok(())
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
