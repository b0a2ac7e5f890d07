//! The stored form of a volume's damage.
//!
//! Each field ends with a zero byte: the version, whether a comparison is due, and for each entry a path and a fault. An
//! earlier release takes every fault that is not empty for the identity of a corrupt database.

use std::ffi::OsStr;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use dhow_files::Found;
use rustix::fs::{AtFlags, StatxFlags, fstat, statx};

use super::Damage;
use crate::scrub::BadPage;

const FORMAT: &str = "1";

#[derive(Debug, Default)]
pub(crate) struct DamageRecord {
    pub(super) entries: Vec<Entry>,
    /// True if a copy may still have the data without the damage.
    pub(super) is_uncompared: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// The path of the file in the volume. For a log, that of its database.
    pub(super) path: PathBuf,
    /// Its [`identity`]. Empty for a log.
    pub(super) file: String,
    pub(super) fault: Fault,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Database,
    Log,
    /// Ends when all these pages have been written again. Without any, a read has failed at an unknown place.
    Pages(Vec<BadPage>),
    /// The file was damaged before it came to this node, whose checksums therefore match.
    Inherited,
}

impl Fault {
    pub(super) fn damage(&self) -> Damage {
        match self {
            Self::Database => Damage::Database,
            Self::Log => Damage::Log,
            Self::Pages(_) | Self::Inherited => Damage::File,
        }
    }
}

impl Entry {
    /// Returns `None` if the file does not exist.
    pub(super) fn new(root: &Path, path: PathBuf, fault: Fault) -> Option<Self> {
        let file = if fault == Fault::Log { String::new() } else { identity(Found::open(root, &path).ok()?)? };
        Some(Self { path, file, fault })
    }

    /// Tells whether both report the same kind of fault in one file.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        self.path == other.path
            && self.file == other.file
            && std::mem::discriminant(&self.fault) == std::mem::discriminant(&other.fault)
    }

    /// Leaves out the parts that hold only on this node.
    pub(super) fn for_list(&self) -> Self {
        let fault = if let Fault::Pages(_) = self.fault { Fault::Inherited } else { self.fault.clone() };
        Self { path: self.path.clone(), file: "-".to_owned(), fault }
    }

    fn encode_fault(&self) -> String {
        match &self.fault {
            Fault::Database => self.file.clone(),
            Fault::Log => String::new(),
            Fault::Inherited => format!("inherited:{}", self.file),
            Fault::Pages(pages) => {
                let pages: Vec<String> =
                    pages.iter().map(|page| format!("{}/{}/{}", page.number, page.expected, page.found)).collect();
                format!("pages:{}:{}", self.file, pages.join(","))
            }
        }
    }

    fn decode(path: &[u8], fault: &str) -> Self {
        let page = |text: &str| {
            let mut fields = text.split('/').map(|field| field.parse::<u32>().ok());
            Some(BadPage { number: fields.next()??.into(), expected: fields.next()??, found: fields.next()?? })
        };
        let (file, fault) = match fault.split(':').collect::<Vec<_>>()[..] {
            [""] => ("", Fault::Log),
            ["inherited", file] => (file, Fault::Inherited),
            ["pages", file, pages] => (file, Fault::Pages(pages.split(',').filter_map(page).collect())),
            _ => (fault, Fault::Database),
        };
        Self { path: OsStr::from_bytes(path).into(), file: file.to_owned(), fault }
    }
}

/// Identifies a file by its number and, because numbers are used again, by its creation time if it has one.
pub(super) fn identity(file: impl AsFd) -> Option<String> {
    let created = statx(&file, "", AtFlags::EMPTY_PATH, StatxFlags::BTIME);
    let (seconds, nanoseconds) = created.map_or((0, 0), |stat| (stat.stx_btime.tv_sec, stat.stx_btime.tv_nsec));
    Some(format!("{} {seconds} {nanoseconds}", fstat(&file).ok()?.st_ino))
}

impl DamageRecord {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = format!("{FORMAT}\0{}\0", u8::from(self.is_uncompared)).into_bytes();
        for entry in &self.entries {
            for field in [entry.path.as_os_str().as_bytes(), entry.encode_fault().as_bytes()] {
                bytes.extend(field);
                bytes.push(0);
            }
        }
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = bytes.split(|byte| *byte == 0);
        fields.next().filter(|format| *format == FORMAT.as_bytes())?;
        let mut record = Self { is_uncompared: fields.next()? == b"1", entries: Vec::new() };
        while let (Some(path), Some(fault)) = (fields.next(), fields.next()) {
            record.entries.push(Entry::decode(path, &String::from_utf8_lossy(fault)));
        }
        Some(record)
    }
}
