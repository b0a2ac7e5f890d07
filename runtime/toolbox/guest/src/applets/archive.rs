//! `tar`: what `kubectl cp` speaks, and what a hand types. The format is the `tar` crate's; which files are read and
//! written is decided here, since WASI has neither owners nor modes.

use std::fs;
use std::io::{self, Read, Write};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use tar::{Archive, Builder, EntryType, Header};

use super::{Cx, Fail, Options, Outcome, at, report, tree};
use crate::files::{self, Kind, Stat};
use crate::platform;

const LONG: &[(&str, char)] = &[
    ("create", 'c'),
    ("extract", 'x'),
    ("list", 't'),
    ("file", 'f'),
    ("directory", 'C'),
    ("verbose", 'v'),
    ("touch", 'm'),
    ("to-stdout", 'O'),
    ("strip-components", 's'),
    // There is nothing that these could change.
    ("no-same-permissions", '\0'),
    ("no-same-owner", '\0'),
    ("same-permissions", '\0'),
    ("numeric-owner", '\0'),
    ("overwrite", '\0'),
];

/// What GNU `tar` calls a member that has the name of the next one.
const LONG_NAME: &[u8] = b"././@LongLink";

pub(super) fn tar(cx: &mut Cx, args: &[String]) -> Outcome {
    // The first word may leave out its dash.
    let mut args = args.to_vec();
    if let Some(first) = args.first_mut().filter(|first| !first.starts_with('-')) {
        *first = format!("-{first}");
    }
    let options = Options::read(&args, "cxtf:C:vmpozOhs:", LONG)?;
    if options.has('z') {
        return Err(Fail::Say("compressed archives are not supported: leave out `z`".to_owned()));
    }
    let mut inner = cx.clone();
    if let Some(dir) = options.value('C') {
        inner.dir = cx.path(dir);
        if !files::is_dir(&inner.dir) {
            return Err(Fail::Say(format!("{dir}: No such directory")));
        }
    }
    let file = options.value('f').unwrap_or("-");
    match (options.has('c'), options.has('x'), options.has('t')) {
        (true, false, false) => {
            let out = if file == "-" { cx.stdout.clone() } else { cx.create(file, false)? };
            create(&mut inner, &options, out)
        }
        (false, true, false) | (false, false, true) => {
            let input = cx.open(file)?;
            extract(&mut inner, &options, input)
        }
        _ => Err(Fail::Say("give one of c (create), x (extract) and t (list)".to_owned())),
    }
}

fn create(cx: &mut Cx, options: &Options, out: impl Write) -> Outcome {
    if options.rest.is_empty() {
        return Err(Fail::Say("nothing to put into the archive".to_owned()));
    }
    let mut packing = Packing { cx, options, builder: Builder::new(out), code: 0 };
    for path in &options.rest {
        // As everywhere: names in an archive have no root, and lead nowhere up.
        let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
        let up = parts.iter().rposition(|part| *part == "..").map_or(0, |at| at + 1);
        let name = if up == parts.len() { ".".to_owned() } else { parts[up..].join("/") };
        let full = packing.cx.path(path);
        packing.add(&name, &full)?;
    }
    packing.builder.finish()?;
    Ok(packing.code)
}

/// An archive that is being made.
struct Packing<'a, W: Write> {
    cx: &'a mut Cx,
    options: &'a Options,
    builder: Builder<W>,
    code: i32,
}

/// What there is to pack of a path.
enum Found {
    Dir(Vec<String>),
    Link(String),
    File(fs::File),
}

/// Finds out all of a path that can go wrong before its member is begun.
fn look(full: &str, follow: bool) -> io::Result<(Stat, Found)> {
    let stat = if follow { files::stat(full) } else { files::stat_link(full) }?;
    let found = match stat.kind {
        Kind::Dir => Found::Dir(files::list(full)?),
        Kind::Link => Found::Link(fs::read_link(full)?.to_string_lossy().into_owned()),
        Kind::File => Found::File(fs::File::open(full)?),
    };
    Ok((stat, found))
}

impl<W: Write> Packing<'_, W> {
    /// Adds a path and what lies below. What cannot be read is complained about, and the others have their turn: only
    /// an archive that cannot be written is an error.
    fn add(&mut self, name: &str, full: &str) -> Result<(), Fail> {
        if platform::step() {
            return Err(Fail::Quiet(130));
        }
        let (stat, found) = match look(full, self.options.has('h')) {
            Ok(found) => found,
            Err(error) => {
                self.complain(name, &error);
                return Ok(());
            }
        };
        if self.options.has('v') {
            writeln!(self.cx.stderr, "{name}")?;
        }
        let mut header = Header::new_gnu();
        header.set_mtime(stat.modified.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs());
        header.set_size(0);
        match found {
            Found::Dir(children) => {
                header.set_entry_type(EntryType::Directory);
                header.set_mode(0o755);
                self.put(header, &format!("{name}/"), "", io::empty())?;
                for child in children {
                    self.add(&files::join(name, &child), &files::join(full, &child))?;
                }
            }
            Found::Link(target) => {
                header.set_entry_type(EntryType::Symlink);
                header.set_mode(0o777);
                self.put(header, name, &target, io::empty())?;
            }
            Found::File(file) => {
                header.set_entry_type(EntryType::Regular);
                header.set_mode(0o644);
                header.set_size(stat.size);
                // What grows meanwhile must not spoil the archive.
                let mut padded = Padded { file: file.take(stat.size), left: stat.size, broken: None };
                self.put(header, name, "", &mut padded)?;
                if let Some(error) = padded.broken {
                    self.complain(name, &error);
                }
            }
        }
        Ok(())
    }

    fn complain(&mut self, name: &str, error: &io::Error) {
        report(self.cx, "tar", at(name, error));
        self.code = 2;
    }

    /// Writes a member with its names as they are: outside of Unix, the crate takes a backslash for a separator.
    fn put(&mut self, mut header: Header, name: &str, target: &str, data: impl Read) -> io::Result<()> {
        let old = header.as_old_mut();
        for (kind, text, field) in
            [(EntryType::GNULongLink, target, &mut old.linkname), (EntryType::GNULongName, name, &mut old.name)]
        {
            for (to, from) in field.iter_mut().zip(text.bytes()) {
                *to = from;
            }
            if text.len() > field.len() {
                // A member of its own has the whole name, and a zero after it.
                let mut long = Header::new_gnu();
                long.as_old_mut().name[..LONG_NAME.len()].copy_from_slice(LONG_NAME);
                long.set_entry_type(kind);
                long.set_mode(0o644);
                long.set_size(text.len() as u64 + 1);
                long.set_cksum();
                self.builder.append(&long, text.as_bytes().chain(&b"\0"[..]))?;
            }
        }
        header.set_cksum();
        self.builder.append(&header, data)
    }
}

/// A file with as many bytes as its header says, whatever becomes of it meanwhile.
struct Padded {
    file: io::Take<fs::File>,
    left: u64,
    /// Why the rest of it could not be read.
    broken: Option<io::Error>,
}

impl Read for Padded {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if platform::step() {
            return Err(platform::broken_off());
        }
        let mut count = match self.broken {
            Some(_) => 0,
            None => self.file.read(buffer).unwrap_or_else(|error| {
                self.broken = Some(error);
                0
            }),
        };
        if count == 0 {
            count = buffer.len().min(usize::try_from(self.left).unwrap_or(usize::MAX));
            buffer[..count].fill(0);
        }
        self.left -= count as u64;
        Ok(count)
    }
}

fn extract(cx: &mut Cx, options: &Options, input: impl Read) -> Outcome {
    let mut archive = Archive::new(input);
    let strip = options.value('s').map_or(Ok(0), super::number)?;
    let unpacking = Unpacking { root: files::real(&cx.path(".")), strip, now: options.has('m') };
    let mut code = 0;
    for entry in archive.entries()? {
        let mut entry = entry.map_err(|error| Fail::Say(format!("this is not a tar archive: {error}")))?;
        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        if !wanted(&name, &options.rest) {
            continue;
        }
        if options.has('t') {
            cx.line(&name)?;
            continue;
        }
        if options.has('v') {
            cx.line(&name)?;
        }
        if options.has('O') {
            io::copy(&mut entry, &mut cx.stdout)?;
            continue;
        }
        if let Err(fail) = unpacking.unpack(&mut entry, &name) {
            if platform::interrupted() {
                return Err(Fail::Quiet(130));
            }
            code = report(cx, "tar", fail);
        }
    }
    Ok(if code == 0 { 0 } else { 2 })
}

fn wanted(name: &str, members: &[String]) -> bool {
    let inside = |member: &String| {
        let member = member.trim_end_matches('/');
        name.strip_prefix(member).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    members.is_empty() || members.iter().any(inside)
}

/// How an archive is unpacked.
struct Unpacking {
    /// The directory that nothing may lead out of, itself without links.
    root: String,
    /// How many parts names lose at their beginning.
    strip: usize,
    /// Whether files are as new as their unpacking.
    now: bool,
}

impl Unpacking {
    /// Where a member of that name belongs.
    fn place(&self, name: &str) -> Result<String, Fail> {
        let parts: Vec<&str> = name.split('/').filter(|part| !part.is_empty()).skip(self.strip).collect();
        let full = files::resolve(&self.root, &parts.join("/"));
        // The archive may have brought links that lead out.
        let parent = full.rsplit_once('/').map_or("", |(parent, _)| parent);
        let stays = full == self.root || Path::new(&files::real(parent)).starts_with(&self.root);
        if name.split('/').any(|part| part == "..") || !stays {
            return Err(Fail::Say(format!("{name}: left out, for it leads out of the directory")));
        }
        Ok(full)
    }

    fn unpack(&self, entry: &mut tar::Entry<'_, impl Read>, name: &str) -> Result<(), Fail> {
        let full = &self.place(name)?;
        if *full == self.root {
            return Ok(());
        }
        let failed = |error: io::Error| at(name, &error);
        if let Some((parent, _)) = full.rsplit_once('/').filter(|(parent, _)| !parent.is_empty()) {
            tree::make_all(parent).map_err(|error| at(parent, &error))?;
        }
        let target = String::from_utf8_lossy(&entry.link_name_bytes().unwrap_or_default()).into_owned();
        let replace = || drop(fs::remove_file(full));
        match entry.header().entry_type() {
            EntryType::Directory => tree::make_all(full).map_err(failed),
            EntryType::Symlink => {
                replace();
                platform::symlink(&target, full).map_err(failed)
            }
            EntryType::Link => {
                let linked = self.place(&target)?;
                match files::stat_link(&linked) {
                    Err(error) => Err(at(&format!("{name}: a link to {target}"), &error)),
                    Ok(stat) if stat.kind == Kind::Dir => {
                        Err(Fail::Say(format!("{name}: left out, for it is a hard link to a directory")))
                    }
                    Ok(_) if linked == *full => Ok(()),
                    Ok(_) => {
                        replace();
                        // Not every file system has hard links, and none has them to another one.
                        fs::hard_link(&linked, full).or_else(|_| tree::copy(&linked, full, true))
                    }
                }
            }
            EntryType::Regular | EntryType::Continuous => {
                // A link in its place is replaced, not followed. A file is written into: a volume may show it alone.
                if files::stat_link(full).is_ok_and(|stat| stat.kind == Kind::Link) {
                    replace();
                }
                let mut file = fs::File::create(full).map_err(failed)?;
                let mut buffer = vec![0; 64 * 1024];
                loop {
                    match entry.read(&mut buffer)? {
                        0 => break,
                        count => file.write_all(&buffer[..count]).map_err(failed)?,
                    }
                }
                if let (false, Ok(seconds)) = (self.now, entry.header().mtime()) {
                    // A time that cannot be kept is no reason to refuse the file.
                    let _kept = file.set_modified(UNIX_EPOCH + Duration::from_secs(seconds));
                }
                Ok(())
            }
            _ => Err(Fail::Say(format!("{name}: left out, for it is neither file nor directory nor link"))),
        }
    }
}
