//! Locates the intact volumes of a backup, to stand in for those that another backup has skipped.

use super::{
    Backup, DamagedFiles, KEPT, PARTS, PIECE_BYTES, PartWriter, Parts, SKIPPED, Skip, VOLUMES, VolumeName, VolumePart,
    VolumeReader, WITH_VOLUMES, read_reason, write_end, write_header, write_part,
};
use crate::backup::verify::VolumeList;
use dhow_types::Time;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{self, Read, Write};

/// The intact volumes of a backup.
#[derive(Debug, Default)]
pub struct VolumeIndex {
    archives: BTreeMap<String, Located>,
    /// Damage that may have hidden others.
    pub damage: Option<io::Error>,
}

/// The place of a volume in a backup.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct Located {
    part: String,
    pub offset: u64,
    /// When the first backup with this archive was written.
    pub time: Time,
    /// The files that were damaged when they were saved.
    pub damaged: Option<DamagedFiles>,
}

/// The handling of a volume with damaged files, if the earlier backup has a copy without any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfDamaged {
    KeepEarlier,
    Replace,
}

impl Located {
    /// Returns the archive, given the backup from `offset` on. Blocks.
    pub fn archive<R: Read>(&self, input: R) -> io::Result<impl Read + use<R>> {
        let mut parts = Parts::at(input);
        let is_there = parts.next()?.is_some_and(|(part, _)| part == self.part);
        if is_there { Ok(parts.part) } else { Err(io::Error::other("the backup has changed meanwhile; try again")) }
    }

    /// Writes the entries of a volume that keeps this archive, given the earlier backup from `offset` on.
    fn keep(&self, out: &mut impl Write, name: &VolumeName, why: &Skip, input: impl Read) -> io::Result<()> {
        let skipped = name.part(SKIPPED);
        write_part(out, &skipped, &mut format!("{KEPT}{}: {why}", self.time.to_rfc3339()).as_bytes())?;
        write_part(out, &name.part(VOLUMES), &mut self.archive(input)?)?;
        self.damaged.iter().try_for_each(|files| write_part(out, &skipped, &mut files.to_entry().as_bytes()))
    }
}

impl VolumeIndex {
    /// Reads and checks a backup that was written at this time. Blocks.
    pub fn read(input: &mut dyn Read, written: Time) -> io::Result<Self> {
        let mut found = Self::default();
        let mut list = VolumeList::default();
        let offset = Cell::new(0);
        let Some(mut reader) = VolumeReader::open(Counted(input, &offset))? else { return Ok(found) };
        loop {
            let next = reader.next_volume().and_then(|next| {
                let Some((name, content)) = next else { return Ok(false) };
                if let VolumePart::Damaged(files) = content {
                    found.archives.entry(name.volume).and_modify(|located| located.damaged = Some(files));
                    return Ok(true);
                }
                let part = name.part(VOLUMES);
                let start = offset.get();
                found.archives.remove(&name.volume);
                list.add(name.clone(), content)?;
                if list.restorable.last() == Some(&name) {
                    let time = list.kept.last().filter(|kept| kept.0 == name).map_or(written, |kept| kept.1);
                    let offset = start - (size_of::<u32>() + part.len()) as u64;
                    found.archives.insert(name.volume, Located { part, offset, time, damaged: None });
                }
                Ok(true)
            });
            match next {
                Ok(true) => {}
                Ok(false) => return Ok(found),
                Err(error) if error.kind() != io::ErrorKind::InvalidData => return Err(error),
                Err(error) if reader.can_go_on() => found.damage = Some(error),
                Err(error) => return Ok(Self { damage: Some(error), ..found }),
            }
        }
    }

    pub fn find(&self, name: &VolumeName) -> Option<&Located> {
        self.archives.get(&name.volume)
    }

    /// Copies a new backup, and adds the earlier archive of each volume that it has skipped. `open_at` reads the earlier
    /// backup from an offset. Blocks.
    pub fn fill_in<R: Read>(
        &self,
        new: &mut dyn Read,
        out: &mut impl Write,
        if_damaged: IfDamaged,
        open_at: impl Fn(u64) -> io::Result<R>,
    ) -> io::Result<()> {
        let mut parts = match Backup::open(new)? {
            Backup::Snapshot(mut state) => return io::copy(&mut state, out).and_then(|_| out.flush()),
            Backup::Parts(parts) => parts,
        };
        write_header(out, if parts.has_volumes { WITH_VOLUMES } else { PARTS }, parts.names_crc)?;
        let mut next = Entry::next(&mut parts)?;
        while let Some(entry) = next {
            match entry {
                Entry::Other(part) => {
                    let mut copy = PartWriter::begin(out, &part)?;
                    let last = copy_but_last(&mut parts.part, &mut copy)?;
                    next = Entry::next(&mut parts)?;
                    // A restore takes the first complete archive, so one that gives way must stay unfinished.
                    let gives_way = matches!(&next, Some(Entry::Skipped(name, why))
                        if name.part(VOLUMES) == part && self.stand_in(name, why, if_damaged).is_some());
                    if !gives_way {
                        copy.write(&last)?;
                    }
                    copy.end()?;
                }
                Entry::Skipped(name, why) => {
                    match self.stand_in(&name, &why, if_damaged) {
                        Some((earlier, why)) => earlier.keep(out, &name, &why, open_at(earlier.offset)?)?,
                        None => write_part(out, &name.part(SKIPPED), &mut why.as_bytes())?,
                    }
                    next = Entry::next(&mut parts)?;
                }
            }
        }
        write_end(out)
    }

    /// Returns the earlier archive that takes the place of a `skipped/` part, with the reason to record.
    fn stand_in(&self, name: &VolumeName, entry: &str, if_damaged: IfDamaged) -> Option<(&Located, Skip)> {
        let earlier = self.find(name)?;
        match Skip::from_entry(entry) {
            Skip::Deleted => None,
            Skip::Damaged(_) => {
                let is_kept = earlier.damaged.is_none() && if_damaged == IfDamaged::KeepEarlier;
                is_kept.then_some((earlier, Skip::DamageWithheld))
            }
            why => Some((earlier, why)),
        }
    }
}

/// A part of the backup that is being copied.
enum Entry {
    /// A `skipped/` part, with its content.
    Skipped(VolumeName, String),
    /// The name of a part whose content has not been read.
    Other(String),
}

impl Entry {
    fn next(parts: &mut Parts<impl Read>) -> io::Result<Option<Self>> {
        let Some((part, content)) = parts.next()? else { return Ok(None) };
        Ok(Some(match VolumeName::of_part(&part, SKIPPED) {
            Some(name) => Self::Skipped(name, read_reason(content)?),
            None => Self::Other(part),
        }))
    }
}

/// Copies the content of a part except for its last piece, and returns that.
fn copy_but_last(content: &mut dyn Read, part: &mut PartWriter<'_, impl Write>) -> io::Result<Vec<u8>> {
    let mut last = Vec::new();
    loop {
        let mut piece = Vec::new();
        if Read::take(&mut *content, PIECE_BYTES as u64).read_to_end(&mut piece)? == 0 {
            return Ok(last);
        }
        part.write(&std::mem::replace(&mut last, piece))?;
    }
}

/// Counts the bytes that have been read.
struct Counted<'a>(&'a mut dyn Read, &'a Cell<u64>);

impl Read for Counted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).inspect(|read| self.1.set(self.1.get() + *read as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::super::Names;
    use super::*;

    /// Each word is a part: a volume, and whether it is whole (`+`), half (`/`), skipped (`-`) or deleted (`x`). `!` is
    /// the list of its damaged files.
    fn backup(words: &str) -> Vec<u8> {
        let dir = tempfile::tempdir().unwrap();
        let mut archive = Vec::new();
        std::fs::write(dir.path().join("file"), [1; 1000]).unwrap();
        dhow_volume::write_archive(dir.path(), &mut archive, dhow_volume::Limits::new(u64::MAX)).unwrap();
        let mut head = Vec::new();
        let mut parts = Vec::new();
        let mut names = Names::default();
        for (volume, kind) in words.split(' ').map(|word| word.split_at(1)) {
            let (prefix, mut content) = match kind {
                "+" => (VOLUMES, &archive[..]),
                "/" => (VOLUMES, &archive[..500]),
                "-" => (SKIPPED, &b"node: down"[..]),
                "!" => (SKIPPED, &br#"saved with damaged files (1): ["file"]"#[..]),
                _ => (SKIPPED, &b"it was deleted before its data was read"[..]),
            };
            names.add(&format!("{prefix}{volume}//"));
            write_part(&mut parts, &format!("{prefix}{volume}//"), &mut content).unwrap();
        }
        write_header(&mut head, WITH_VOLUMES, names.crc).and_then(|()| write_end(&mut parts)).unwrap();
        [head, parts].concat()
    }

    #[test]
    fn a_skipped_volume_keeps_its_last_intact_archive_and_its_age() {
        // The backups that replace one another; then the restorable volumes, and the origins of those that were kept.
        for (backups, is_damaged, restorable, kept) in [
            ("a+ b+,b- a+", false, "ba", "b0"),
            ("a+ b+,a- b+,a- b/ b-", false, "ab", "a0b1"),
            ("a+,a-,a+", false, "a", ""),
            ("a+ b+ c+,ax b- d-", false, "b", "b0"),
            ("a/ b+ b-,a- b-", false, "", ""),
            ("a+ b+,a- b-", true, "b", "b0"),
        ] {
            let mut backups = backups.split(',').map(backup);
            let mut file = backups.next().unwrap();
            file[500] ^= u8::from(is_damaged);
            for (time, new) in (0..).map(Time::from_secs).zip(backups) {
                let earlier = VolumeIndex::read(&mut &file[..], time).unwrap();
                let mut out = Vec::new();
                assert_eq!(earlier.damage.is_some(), is_damaged);
                let open_at = |at| Ok(&file[usize::try_from(at).unwrap()..]);
                earlier.fill_in(&mut &new[..], &mut out, IfDamaged::KeepEarlier, open_at).unwrap();
                file = out;
            }
            let list = VolumeList::read(&mut &file[..], usize::MAX).unwrap();
            let origins = list.kept.iter().map(|(name, time, _)| format!("{}{}", name.volume, time.as_ms() / 1000));
            assert_eq!(origins.collect::<String>(), kept);
            assert_eq!(list.restorable.iter().map(|name| &*name.volume).collect::<String>(), restorable);
        }
    }

    #[test]
    fn damaged_files_replace_no_intact_archive() {
        // The backups that replace one another; then the origin of the archive if it was kept, and whether it is damaged.
        for (backups, if_damaged, kept, is_damaged) in [
            ("a+,a+ a! b+,a+ a!", IfDamaged::KeepEarlier, Some(0), false),
            ("a+,a+ a!,a+", IfDamaged::KeepEarlier, None, false),
            ("a+ a!,a+ a!", IfDamaged::KeepEarlier, None, true),
            ("a+ a!,a-,a-", IfDamaged::KeepEarlier, Some(0), true),
            ("a+ a!,a+ a-", IfDamaged::KeepEarlier, Some(0), true),
            ("a+,a+ a!", IfDamaged::Replace, None, true),
        ] {
            let mut series = backups.split(',').map(backup);
            let mut file = series.next().unwrap();
            for (time, new) in (0..).map(Time::from_secs).zip(series) {
                let earlier = VolumeIndex::read(&mut &file[..], time).unwrap();
                let open_at = |at| Ok(&file[usize::try_from(at).unwrap()..]);
                let mut out = Vec::new();
                earlier.fill_in(&mut &new[..], &mut out, if_damaged, open_at).unwrap();
                file = out;
            }
            let list = VolumeList::read(&mut &file[..], usize::MAX).unwrap();
            assert_eq!(list.kept.first().map(|(_, time, _)| time.as_ms()), kept, "{backups}");
            assert_eq!(!list.damaged.is_empty(), is_damaged, "{backups}");
            assert_eq!(list.has_withheld(), kept.is_some() && !is_damaged, "{backups}");
            // A restore sends each archive to a node, which takes the first that is complete.
            let mut reader = VolumeReader::open(&file[..]).unwrap().unwrap();
            let mut complete = 0;
            while let Some((_, part)) = reader.next_volume().unwrap() {
                if let VolumePart::Archive(archive) = part {
                    complete += usize::from(dhow_volume::verify_archive(archive).is_ok());
                }
            }
            assert_eq!(complete, 1, "{backups}");
        }
    }
}
