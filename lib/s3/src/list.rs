//! Listings of keys.

use crate::bucket::signed;
use crate::xml::{shorten, with_root};
use crate::{Bucket, Error};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use rusty_s3::Credentials;
use rusty_s3::actions::ListObjectsV2;

/// The most keys that S3 returns for one request.
const PAGE_KEYS_MAX: usize = 1000;
/// Maximum size of the keys of one listing. A larger listing fails.
const LISTING_BYTES_MAX: usize = 32 << 20;
/// Maximum requests of one listing, because a server may send any number of empty pages.
const PAGES_MAX: usize = 10_000;

impl Bucket {
    /// Returns the first `keys_max` keys that start with `prefix`, sorted.
    pub fn list<'a>(&'a self, prefix: &'a str, keys_max: usize) -> BoxFuture<'a, Result<Vec<String>, Error>> {
        Box::pin(async move {
            let prefix = format!("{}{prefix}", self.prefix);
            let mut keys = Vec::new();
            let mut bytes = 0;
            let mut token: Option<String> = None;
            for _ in 0..PAGES_MAX {
                let request = |credentials: &Credentials| {
                    let mut list = self.api.list_objects_v2(Some(credentials));
                    list.with_prefix(prefix.as_str());
                    list.with_max_keys((keys_max - keys.len()).min(PAGE_KEYS_MAX));
                    if let Some(token) = &token {
                        list.with_continuation_token(token.as_str());
                    }
                    signed(&list)
                };
                let response = self.send(&request, Bytes::new()).await?;
                let page = self.parse(response, parse_page).await?;
                for key in page.keys {
                    bytes += key.len();
                    // The prefix itself is the folder marker of some tools.
                    if key.starts_with(&prefix) && key != self.prefix {
                        keys.push(key[self.prefix.len()..].to_owned());
                    }
                }
                if bytes > LISTING_BYTES_MAX {
                    return Err(self.failed(format_args!("the listing exceeds {} MiB", LISTING_BYTES_MAX >> 20)));
                }
                token = page.next.filter(|token| !token.is_empty());
                if token.is_none() || keys.len() >= keys_max {
                    keys.sort_unstable();
                    keys.truncate(keys_max);
                    return Ok(keys);
                }
            }
            Err(self.failed(format_args!("the listing has more than {PAGES_MAX} pages")))
        })
    }
}

struct Page {
    keys: Vec<String>,
    /// The continuation token.
    next: Option<String>,
}

fn parse_page(text: &str) -> Result<Page, String> {
    // Any other document would pass for an empty listing.
    if !text.contains("<ListBucketResult") {
        return Err("the response is not a listing of an S3 bucket".to_owned());
    }
    let page = ListObjectsV2::parse_response(&with_root(text, "ListBucketResult")).map_err(shorten)?;
    // The parser has decoded the keys, if the server has encoded them.
    let keys = page.contents.into_iter().map(|object| object.key);
    Ok(Page { keys: keys.collect(), next: page.next_continuation_token })
}
