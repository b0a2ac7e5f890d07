//! Splits the keys of a bucket into pages.
//!
//! No back end can resume a sorted listing, so a handle keeps the keys that it has not returned yet. Otherwise, paging
//! through a bucket would take quadratic time. A cursor is also valid without them, for example in another instance.

use std::vec;

use dhow_host::Charge;
use parking_lot::Mutex;

use super::Error;
use crate::calls::bytes_of;

/// Maximum keys in a page.
pub(super) const KEYS_MAX: usize = 1000;

/// The start of a page.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Cursor {
    /// After this many keys.
    Skip(usize),
    /// After this key.
    After(String),
}

/// A request for a page.
pub(super) struct Query {
    pub(super) prefix: String,
    pub(super) cursor: Cursor,
    pub(super) keys_max: usize,
}

pub(super) struct Page {
    pub(super) keys: Vec<String>,
    pub(super) has_more: bool,
}

/// The unfinished listing of one handle.
#[derive(Default)]
pub(super) struct Listing(Mutex<Option<Rest>>);

struct Rest {
    prefix: String,
    /// The number of earlier keys, and the last of them.
    position: usize,
    last: String,
    keys: vec::IntoIter<String>,
    bytes: usize,
    charge: Charge,
}

impl Cursor {
    /// Parses the result of [`Page::text_cursor`].
    pub(super) fn parse(text: Option<&str>) -> Option<Self> {
        text.map_or(Some(Self::Skip(0)), |text| Some(Self::After(text.strip_prefix('>')?.to_owned())))
    }
}

impl Page {
    /// Returns the cursor of the next page: `>` and the last key of this one.
    pub(super) fn text_cursor(&self) -> Option<String> {
        self.keys.last().filter(|_| self.has_more).map(|last| format!(">{last}"))
    }
}

impl Listing {
    /// Returns a page. Awaits `sorted_keys` unless the query continues the previous one.
    pub(super) async fn page(
        &self,
        query: Query,
        charge: Charge,
        sorted_keys: impl Future<Output = Result<Vec<String>, Error>>,
    ) -> Result<Page, Error> {
        let keys_max = query.keys_max;
        let kept = self.0.lock().take().filter(|rest| rest.is_continued_by(&query));
        let is_new = kept.is_none();
        let mut rest = match kept {
            Some(rest) => rest,
            None => Rest::new(sorted_keys.await?, query, charge),
        };
        let page = rest.next_page(keys_max);
        // The keys are only a cache, so they leave at least half of the free memory to the program.
        if page.has_more
            && (!is_new || rest.charge.resize(rest.bytes.saturating_mul(2)))
            && rest.charge.resize(rest.bytes)
        {
            *self.0.lock() = Some(rest);
        }
        Ok(page)
    }
}

impl Rest {
    fn new(mut keys: Vec<String>, Query { prefix, cursor, .. }: Query, charge: Charge) -> Self {
        keys.retain(|key| key.starts_with(&prefix));
        let position = match cursor {
            Cursor::Skip(count) => count.min(keys.len()),
            Cursor::After(last) => keys.partition_point(|key| *key <= last),
        };
        keys.drain(..position);
        keys.shrink_to_fit();
        Self { prefix, position, last: String::new(), bytes: bytes_of(&keys), keys: keys.into_iter(), charge }
    }

    fn is_continued_by(&self, query: &Query) -> bool {
        self.prefix == query.prefix
            && match &query.cursor {
                Cursor::Skip(count) => *count == self.position,
                Cursor::After(last) => *last == self.last,
            }
    }

    fn next_page(&mut self, keys_max: usize) -> Page {
        let keys: Vec<String> = self.keys.by_ref().take(keys_max).collect();
        self.position += keys.len();
        self.last = keys.last().cloned().unwrap_or_default();
        self.bytes -= keys.iter().map(String::len).sum::<usize>();
        Page { keys, has_more: self.keys.len() > 0 }
    }
}

#[cfg(test)]
mod tests {
    use dhow_host::{Accounts, MemoryBounds, MemoryMeter};

    use super::*;
    use std::sync::Arc;

    #[tokio::test]
    async fn only_the_first_page_reads_the_bucket_if_the_keys_fit_in_memory() {
        let after = |key: &str| Cursor::After(key.to_owned());
        for (limit, fits) in [(1 << 20, true), (1, false)] {
            let bounds = MemoryBounds { request: None, limit: Some(limit) };
            let account = Accounts::new(&Arc::default(), bounds, None, Default::default()).memory;
            let listing = Listing::default();
            let memory = MemoryMeter::new(account);
            for (prefix, cursor, expected, continues) in [
                ("", Cursor::Skip(0), "a b1 >b1", false),
                ("", after("b1"), "b2 b3 >b3", true),
                ("", Cursor::Skip(4), "c ", true),
                ("", after("a"), "b1 b2 >b2", false),
                ("", Cursor::Skip(0), "a b1 >b1", false),
                ("b", after("b1"), "b2 b3 ", false),
                ("", Cursor::Skip(usize::MAX), " ", false),
            ] {
                let mut was_read = false;
                let keys = async {
                    was_read = true;
                    Ok(["a", "b1", "b2", "b3", "c"].map(str::to_owned).into())
                };
                let query = Query { prefix: prefix.to_owned(), cursor, keys_max: 2 };
                let page = listing.page(query, memory.charge(), keys).await.unwrap();
                assert_eq!(format!("{} {}", page.keys.join(" "), page.text_cursor().unwrap_or_default()), expected);
                assert_eq!(was_read, !(continues && fits), "{expected}");
            }
        }
    }
}
