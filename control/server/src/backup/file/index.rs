//! Locates the intact volumes of a backup, to stand in for those that another backup has skipped.

use super::{
    Backup, DELETED, KEPT, PARTS, Parts, SKIPPED, VOLUMES, VolumeName, VolumePart, VolumeReader, WITH_VOLUMES,
    write_end, write_header, write_part,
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
#[derive(Debug)]
pub struct Located {
    part: String,
    pub offset: u64,
    /// When the first backup with this archive was written.
    pub time: Time,
}

impl Located {
    /// Returns the archive, given the backup from `offset` on. Blocks.
    pub fn archive<R: Read>(&self, input: R) -> io::Result<impl Read + use<R>> {
        let mut parts = Parts::at(input);
        let is_there = parts.next()?.is_some_and(|(part, _)| part == self.part);
        if is_there { Ok(parts.part) } else { Err(io::Error::other("the backup has changed meanwhile; try again")) }
    }
}

impl VolumeIndex {
    /// Reads and checks a backup that was written at this time. Blocks.
    pub fn read(input: &mut dyn Read, written: Time) -> io::Result<Self> {
        let (mut found, mut list, offset) = (Self::default(), VolumeList::default(), Cell::new(0));
        let Some(mut reader) = VolumeReader::open(Counted(input, &offset))? else { return Ok(found) };
        loop {
            let next = reader.next_volume().and_then(|next| {
                let Some((name, content)) = next else { return Ok(false) };
                let (part, start) = (name.part(VOLUMES), offset.get());
                found.archives.remove(&name.volume);
                list.add(name.clone(), content)?;
                if list.restorable.last() == Some(&name) {
                    let time = list.kept.last().filter(|kept| kept.0 == name).map_or(written, |kept| kept.1);
                    let offset = start - (size_of::<u32>() + part.len()) as u64;
                    found.archives.insert(name.volume, Located { part, offset, time });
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
        open_at: impl Fn(u64) -> io::Result<R>,
    ) -> io::Result<()> {
        let mut parts = match Backup::open(new)? {
            Backup::Snapshot(mut state) => return io::copy(&mut state, out).and_then(|_| out.flush()),
            Backup::Parts(parts) => parts,
        };
        write_header(out, if parts.has_volumes { WITH_VOLUMES } else { PARTS }, parts.names_crc)?;
        while let Some((part, content)) = parts.next()? {
            let Some(earlier) = VolumeName::of_part(&part, SKIPPED).and_then(|it| self.find(&it)) else {
                write_part(out, &part, content)?;
                continue;
            };
            let (name, VolumePart::Skipped(why)) = VolumePart::of(&part, content)? else {
                write_part(out, &part, &mut DELETED.as_bytes())?;
                continue;
            };
            write_part(out, &part, &mut format!("{KEPT}{}: {why}", earlier.time.to_rfc3339()).as_bytes())?;
            write_part(out, &name.part(VOLUMES), &mut earlier.archive(open_at(earlier.offset)?)?)?;
        }
        write_end(out)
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

    /// Each word is a part: a volume, and whether it is whole (`+`), half (`/`), skipped (`-`) or deleted (`x`).
    fn backup(words: &str) -> Vec<u8> {
        let (dir, mut archive) = (tempfile::tempdir().unwrap(), Vec::new());
        std::fs::write(dir.path().join("file"), [1; 1000]).unwrap();
        dhow_volume::write_archive(dir.path(), &mut archive, dhow_volume::Limits::new(u64::MAX)).unwrap();
        let (mut head, mut parts, mut names) = (Vec::new(), Vec::new(), Names::default());
        for (volume, kind) in words.split(' ').map(|word| word.split_at(1)) {
            let (prefix, mut content) = match kind {
                "+" => (VOLUMES, &archive[..]),
                "/" => (VOLUMES, &archive[..500]),
                "-" => (SKIPPED, &b"node: down"[..]),
                _ => (SKIPPED, DELETED.as_bytes()),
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
                let (earlier, mut out) = (VolumeIndex::read(&mut &file[..], time).unwrap(), Vec::new());
                assert_eq!(earlier.damage.is_some(), is_damaged);
                earlier.fill_in(&mut &new[..], &mut out, |at| Ok(&file[usize::try_from(at).unwrap()..])).unwrap();
                file = out;
            }
            let list = VolumeList::read(&mut &file[..], usize::MAX).unwrap();
            let origins = list.kept.iter().map(|(name, time, _)| format!("{}{}", name.volume, time.as_ms() / 1000));
            assert_eq!(origins.collect::<String>(), kept);
            assert_eq!(list.restorable.iter().map(|name| &*name.volume).collect::<String>(), restorable);
        }
    }
}
