//! Looks up, opens and closes a module's file descriptors.

use wasmtime::component::Resource;
use wasmtime_wasi::cli::WasiCliView;
use wasmtime_wasi::filesystem::Descriptor;
use wasmtime_wasi::p1::types::{Errno, Error, Fd, Fdflags, Lookupflags, Oflags, Rights};
use wasmtime_wasi::p2::bindings::cli::{stderr, stdin, stdout, terminal_stderr, terminal_stdin, terminal_stdout};
use wasmtime_wasi::p2::bindings::filesystem::types::{DescriptorFlags, HostDescriptor};

use super::{Result, serial};
use crate::descriptors::{Directory, Entry, File, Handle, Serial};
use crate::files::devices::Device;
use crate::guest::Guest;

/// The number of the first preopened directory, after the standard streams.
const FIRST_PREOPEN: usize = 3;
/// Descriptors of a module, most of them sockets. Each `poll_oneoff` may visit all of them. More fail with `EMFILE`.
const DESCRIPTORS_MAX: usize = 16_384;

/// The arguments of `path_open` that say how to open.
pub(super) struct OpenOptions {
    pub(super) lookup: Lookupflags,
    pub(super) open: Oflags,
    pub(super) rights: Rights,
    pub(super) flags: Fdflags,
}

pub(super) fn index(fd: Fd) -> usize {
    u32::from(fd) as usize
}

impl Guest {
    pub(super) fn entry(&mut self, fd: Fd) -> Result<&mut Entry> {
        self.fill_up_to(index(fd))?;
        self.descriptors.signals.get(fd.into()).inspect(|signal| signal.reset());
        self.descriptors.entries.get_mut(index(fd)).and_then(Option::as_mut).ok_or_else(|| Errno::Badf.into())
    }

    /// Creates the descriptors that a module starts with, as far as this number needs them.
    fn fill_up_to(&mut self, number: usize) -> Result<()> {
        if self.descriptors.entries.is_empty() {
            self.descriptors.entries = self.standard_streams().map_err(Error::trap)?.map(Some).into();
        }
        if number >= FIRST_PREOPEN && !self.descriptors.has_preopens {
            for (directory, path) in self.preopens().directories().map_err(Error::trap)? {
                let directory = Directory { handle: Handle(directory.rep()), preopen: Some(path), listing: None };
                self.descriptors.entries.push(Some(Entry::Directory(directory)));
            }
            self.descriptors.has_preopens = true;
        }
        Ok(())
    }

    fn standard_streams(&mut self) -> wasmtime::Result<[Entry; FIRST_PREOPEN]> {
        let cli = &mut self.cli();
        let streams = (stdin::Host::get_stdin(cli)?, stdout::Host::get_stdout(cli)?, stderr::Host::get_stderr(cli)?);
        Ok([
            Entry::Input {
                stream: cli.table.delete(streams.0)?,
                is_terminal: terminal_stdin::Host::get_terminal_stdin(cli)?.is_some(),
                is_blocking: true,
            },
            Entry::Output {
                stream: cli.table.delete(streams.1)?,
                is_terminal: terminal_stdout::Host::get_terminal_stdout(cli)?.is_some(),
            },
            Entry::Output {
                stream: cli.table.delete(streams.2)?,
                is_terminal: terminal_stderr::Host::get_terminal_stderr(cli)?.is_some(),
            },
        ])
    }

    pub(super) fn file(&mut self, fd: Fd) -> Result<&mut File> {
        match self.entry(fd)? {
            Entry::File(file) => Ok(file),
            _ => Err(Errno::Badf.into()),
        }
    }

    /// The file for an operation that takes or changes a position.
    pub(super) fn seekable(&mut self, fd: Fd) -> Result<&mut File> {
        match self.entry(fd)? {
            Entry::File(file) => Ok(file),
            Entry::Input { .. } | Entry::Output { .. } | Entry::Socket(_) | Entry::Serial(_) => {
                Err(Errno::Spipe.into())
            }
            Entry::Directory(_) => Err(Errno::Badf.into()),
        }
    }

    pub(super) fn directory(&mut self, fd: Fd) -> Result<&mut Directory> {
        match self.entry(fd)? {
            Entry::Directory(directory) => Ok(directory),
            Entry::File(_) => Err(Errno::Notdir.into()),
            Entry::Input { .. } | Entry::Output { .. } | Entry::Socket(_) | Entry::Serial(_) => Err(Errno::Badf.into()),
        }
    }

    /// The directory that a path is relative to.
    pub(super) fn base(&mut self, fd: Fd) -> Result<Resource<Descriptor>> {
        Ok(self.directory(fd)?.handle.borrow())
    }

    pub(super) fn file_or_directory(&mut self, fd: Fd) -> Result<Resource<Descriptor>> {
        match self.entry(fd)? {
            Entry::File(File { handle, .. }) | Entry::Directory(Directory { handle, .. }) => Ok(handle.borrow()),
            // As on Linux. Loggers sync their output, and ignore this error.
            Entry::Input { .. } | Entry::Output { .. } | Entry::Socket(_) | Entry::Serial(_) => {
                Err(Errno::Inval.into())
            }
        }
    }

    pub(super) fn preopen_path(&mut self, fd: Fd) -> Result<&str> {
        match self.entry(fd)? {
            Entry::Directory(Directory { preopen: Some(path), .. }) => Ok(path),
            _ => Err(Errno::Badf.into()),
        }
    }

    /// Opens a path under the lowest free number.
    pub(super) async fn open(&mut self, base: Fd, path: String, options: OpenOptions) -> Result<Fd> {
        let OpenOptions { lookup, open, rights, flags } = options;
        // Before the file is opened, which would otherwise stay open without a number.
        self.free_number()?;
        if let Some(device) = self.serial_at(base, &path)? {
            if open.contains(Oflags::DIRECTORY) {
                return Err(Errno::Notdir.into());
            }
            let connection = device.open(|_| Ok(())).await.map_err(serial::errno)?.into();
            return self.insert(Entry::Serial(Serial { connection, is_blocking: !flags.contains(Fdflags::NONBLOCK) }));
        }
        let wanted = [
            (rights.contains(Rights::FD_READ), DescriptorFlags::READ),
            (rights.contains(Rights::FD_WRITE), DescriptorFlags::WRITE),
            (flags.contains(Fdflags::SYNC), DescriptorFlags::FILE_INTEGRITY_SYNC),
            (flags.contains(Fdflags::DSYNC), DescriptorFlags::DATA_INTEGRITY_SYNC),
            (flags.contains(Fdflags::RSYNC), DescriptorFlags::REQUESTED_WRITE_SYNC),
        ];
        let mode = wanted.into_iter().filter(|(is_set, _)| *is_set).fold(DescriptorFlags::empty(), |a, (_, b)| a | b);
        let base = self.base(base)?;
        let opened = self.guarded_files().open_at(base, lookup.into(), path, open.into(), mode).await?;
        if let Some(pipe) = self.pipe(&opened, flags)? {
            HostDescriptor::drop(&mut self.guarded_files(), opened).map_err(Error::trap)?;
            return self.insert(pipe);
        }
        let handle = Handle(opened.rep());
        let entry = match self.table().get(&opened)? {
            Descriptor::File(_) => Entry::File(File { handle, position: 0, flags }),
            Descriptor::Dir(_) => Entry::Directory(Directory { handle, preopen: None, listing: None }),
        };
        self.insert(entry)
    }

    /// Returns the entry for a device that is a pipe. As a file, it would always be ready.
    fn pipe(&mut self, opened: &Resource<Descriptor>, flags: Fdflags) -> Result<Option<Entry>> {
        let mut files = self.guarded_files();
        let is_terminal = false;
        let is_blocking = !flags.contains(Fdflags::NONBLOCK);
        Ok(match files.handles.device(opened) {
            Some(Device::Stdin | Device::StopNotice) => {
                files.device_input(opened)?.map(|stream| Entry::Input { stream, is_terminal, is_blocking })
            }
            Some(Device::Stdout | Device::Stderr) => {
                files.device_output(opened)?.map(|stream| Entry::Output { stream, is_terminal })
            }
            Some(Device::Null | Device::Zero | Device::Random | Device::CaBundle) | None => None,
        })
    }

    /// Gives an entry the lowest free number.
    pub(super) fn insert(&mut self, entry: Entry) -> Result<Fd> {
        let free = self.free_number()?;
        self.descriptors.entries[free] = Some(entry);
        Ok(u32::try_from(free)?.into())
    }

    fn free_number(&mut self) -> Result<usize> {
        self.fill_up_to(FIRST_PREOPEN)?;
        let entries = &mut self.descriptors.entries;
        match entries.iter().position(Option::is_none) {
            Some(free) => Ok(free),
            None if entries.len() >= DESCRIPTORS_MAX => Err(Errno::Mfile.into()),
            None => {
                entries.push(None);
                Ok(entries.len() - 1)
            }
        }
    }

    pub(super) fn close(&mut self, fd: Fd) -> Result<()> {
        self.entry(fd)?;
        if let Some(Entry::File(File { handle, .. }) | Entry::Directory(Directory { handle, .. })) =
            self.descriptors.entries[index(fd)].take()
        {
            HostDescriptor::drop(&mut self.guarded_files(), Resource::new_own(handle.0)).map_err(Error::trap)?;
        }
        Ok(())
    }

    /// Closes `to` and gives its number to `from`. Both must be open.
    pub(super) fn renumber(&mut self, from: Fd, to: Fd) -> Result<()> {
        self.entry(from)?;
        if from != to {
            self.close(to)?;
            self.descriptors.entries.swap(index(from), index(to));
        }
        Ok(())
    }
}
