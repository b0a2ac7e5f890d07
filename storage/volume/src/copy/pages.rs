//! The pages of a file that hold data, which are its size in a copy.
//!
//! Frames have no way to describe a hole where there was data. A page that a write fills with zeros therefore becomes one.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::{PAGE_BYTES, pages_of};

const WORD_PAGES: u64 = u64::BITS as u64;

/// A part of a write whose pages are all data, or all holes.
#[derive(Debug)]
pub(super) struct Run {
    /// Indices into the write's bytes.
    pub(super) part: Range<usize>,
    pub(super) pages: Range<u64>,
    pub(super) is_data: bool,
}

/// Splits a write to a file that has the length `len` before it.
pub(super) fn runs(offset: u64, bytes: &[u8], len: u64) -> Vec<Run> {
    static ZEROS: [u8; PAGE_BYTES as usize] = [0; PAGE_BYTES as usize];
    let mut runs = Vec::<Run>::new();
    let end = offset.saturating_add(bytes.len() as u64);
    for page in pages_of(offset, bytes.len()) {
        let page_start = page * PAGE_BYTES;
        let page_end = (page + 1).saturating_mul(PAGE_BYTES);
        let part = page_start.saturating_sub(offset) as usize..(page_end.min(end) - offset) as usize;
        let is_whole = offset <= page_start && end >= page_end.min(len);
        let is_data = !is_whole || bytes[part.clone()] != ZEROS[..part.len()];
        match runs.last_mut() {
            Some(last) if last.is_data == is_data => (last.part.end, last.pages.end) = (part.end, page + 1),
            _ => runs.push(Run { part, pages: page..page + 1, is_data }),
        }
    }
    runs
}

/// The length of a file, and a bit for each page with data.
#[derive(Clone, Debug, Default)]
pub(super) struct Pages {
    len: u64,
    count: u64,
    /// Word 0, so that a small file needs no allocation.
    first: u64,
    /// The other words that are not zero.
    rest: BTreeMap<u64, u64>,
}

impl Pages {
    /// Describes a file without data.
    pub(super) fn hole(len: u64) -> Self {
        Self { len, ..Self::default() }
    }

    pub(super) fn len(&self) -> u64 {
        self.len
    }

    /// Returns the length without the holes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes_after(self.len, &[])
    }

    /// Returns the size after a write or an extension, which results in the length `len`.
    pub(super) fn bytes_after(&self, len: u64, runs: &[Run]) -> u64 {
        let partial = len / PAGE_BYTES;
        let mut count = self.count;
        let mut has_partial = self.has(partial);
        for run in runs {
            for page in run.pages.clone() {
                count = count + u64::from(run.is_data) - u64::from(self.has(page));
            }
            if run.pages.contains(&partial) {
                has_partial = run.is_data;
            }
        }
        count * PAGE_BYTES - if has_partial { PAGE_BYTES - len % PAGE_BYTES } else { 0 }
    }

    pub(super) fn set_len(&mut self, len: u64) {
        if len < self.len {
            let end = len.div_ceil(PAGE_BYTES);
            let next_word = end / WORD_PAGES + 1;
            self.count -=
                self.rest.split_off(&next_word).values().map(|word| u64::from(word.count_ones())).sum::<u64>();
            self.mark(end..next_word * WORD_PAGES, false);
        }
        self.len = len;
    }

    pub(super) fn mark(&mut self, mut pages: Range<u64>, is_data: bool) {
        while !pages.is_empty() {
            let index = pages.start / WORD_PAGES;
            let bit = pages.start % WORD_PAGES;
            let bits = (pages.end - pages.start).min(WORD_PAGES - bit);
            let old = self.word(index);
            let mask = (u64::MAX >> (WORD_PAGES - bits)) << bit;
            let new = if is_data { old | mask } else { old & !mask };
            self.count = self.count + u64::from(new.count_ones()) - u64::from(old.count_ones());
            match (index, new) {
                (0, _) => self.first = new,
                (_, 0) => _ = self.rest.remove(&index),
                _ => _ = self.rest.insert(index, new),
            }
            pages.start += bits;
        }
    }

    fn has(&self, page: u64) -> bool {
        (self.word(page / WORD_PAGES) >> (page % WORD_PAGES)) & 1 == 1
    }

    fn word(&self, index: u64) -> u64 {
        if index == 0 { self.first } else { self.rest.get(&index).copied().unwrap_or(0) }
    }
}
