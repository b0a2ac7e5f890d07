//! The location of a backup: a file, or an object in S3.

use anyhow::Context as _;
use dhow_s3::Bucket;
use dhow_server::PieceReader;
use std::io::{self, BufReader, Read, Seek as _};
use std::path::Path;

/// A backup that is being read. Reads block.
pub(crate) type Input = Box<dyn Read + Send>;

/// An object in a bucket.
pub(super) struct Object {
    pub(super) bucket: Bucket,
    pub(super) key: String,
}

impl Object {
    /// Returns `None` if `place` is the path of a file.
    pub(super) fn at(place: &Path) -> anyhow::Result<Option<Self>> {
        let Some(url) =
            place.to_str().filter(|url| ["http://", "https://", "s3://"].iter().any(|it| url.starts_with(it)))
        else {
            return Ok(None);
        };
        // The URL is not repeated: it may hold a password.
        let invalid = "expected a URL of the form https://HOST/BUCKET[/PREFIX]/NAME";
        let (folder, key) = url.rsplit_once('/').filter(|(_, key)| !key.is_empty()).context(invalid)?;
        let env = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let folder = match folder.strip_prefix("s3://") {
            // There is no default: a backup holds the cluster's keys, and must not go to a host that nobody named.
            Some(path) => {
                let endpoint = env("AWS_ENDPOINT_URL_S3").or_else(|| env("AWS_ENDPOINT_URL"));
                let endpoint = endpoint.context("an s3:// URL needs a host: set AWS_ENDPOINT_URL to https://HOST")?;
                format!("{}/{path}", endpoint.trim_end_matches('/'))
            }
            None => folder.to_owned(),
        };
        let bucket = Bucket::new(&folder, env).context("using the S3 object https://HOST/BUCKET[/PREFIX]/NAME")?;
        Ok(Some(Self { bucket, key: key.to_owned() }))
    }
}

/// Opens a backup, and returns it with its size.
pub(crate) async fn open(place: &Path) -> anyhow::Result<(Input, u64)> {
    open_at(place, 0).await
}

/// Opens a backup at an offset, and returns the size of the rest.
pub(super) async fn open_at(place: &Path, offset: u64) -> anyhow::Result<(Input, u64)> {
    let reading = || format!("reading `{}`", place.display());
    let Some(Object { bucket, key }) = Object::at(place)? else {
        let mut file = std::fs::File::open(place).with_context(reading)?;
        let size = file.metadata().with_context(reading)?.len().saturating_sub(offset);
        // A pipe cannot seek.
        if offset > 0 {
            file.seek(io::SeekFrom::Start(offset)).with_context(reading)?;
        }
        return Ok((Box::new(BufReader::new(file)), size));
    };
    let mut download =
        bucket.download(&key, offset..u64::MAX).await?.context("no such object").with_context(reading)?;
    let size = download.remaining();
    let next = move || tokio::runtime::Handle::current().block_on(download.next()).map_err(io::Error::other);
    Ok((Box::new(PieceReader::new(next)), size))
}
