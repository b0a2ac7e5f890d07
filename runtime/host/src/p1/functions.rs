//! The functions of `wasi_snapshot_preview1`: each reads its arguments and calls the module that does the work.

use wasmtime_wasi::p1::types::{
    Advice, CiovecArray, Clockid, Errno, Error, Event, Fd, Fdflags, Fdstat, Filestat, Fstflags, IovecArray,
    Lookupflags, Oflags, Prestat, PrestatDir, Riflags, Rights, Roflags, Sdflags, Siflags, Signal, Subscription, Whence,
};
use wasmtime_wasi::p1::wasi_snapshot_preview1::WasiSnapshotPreview1;
use wasmtime_wasi::p2::bindings::filesystem::types::HostDescriptor;
use wasmtime_wasi::p2::bindings::random::random;
use wasmtime_wasi::{I32Exit, WasiView};
use wiggle::{GuestMemory as Memory, GuestPtr as Ptr};

use super::descriptors::OpenOptions;
use super::metadata::new_times;
use super::transfer::{Buffers, Start};
use super::{Result, read_path, write_truncated};
use crate::descriptors::Entry;
use crate::guest::Guest;

impl WasiSnapshotPreview1 for Guest {
    /// Fuel limits what a call copies out of the guest. Each function here has a lower limit of its own.
    fn set_hostcall_fuel(&mut self, _: usize) {}

    fn args_sizes_get(&mut self, _: &mut Memory<'_>) -> Result<(u32, u32)> {
        sizes(self.arguments())
    }

    fn args_get(&mut self, memory: &mut Memory<'_>, pointers: Ptr<Ptr<u8>>, buffer: Ptr<u8>) -> Result<()> {
        write_strings(memory, pointers, buffer, self.arguments())
    }

    fn environ_sizes_get(&mut self, _: &mut Memory<'_>) -> Result<(u32, u32)> {
        sizes(self.variables())
    }

    fn environ_get(&mut self, memory: &mut Memory<'_>, pointers: Ptr<Ptr<u8>>, buffer: Ptr<u8>) -> Result<()> {
        write_strings(memory, pointers, buffer, self.variables())
    }

    fn clock_res_get(&mut self, _: &mut Memory<'_>, clock: Clockid) -> Result<u64> {
        self.resolution(clock)
    }

    fn clock_time_get(&mut self, _: &mut Memory<'_>, clock: Clockid, _precision: u64) -> Result<u64> {
        self.now(clock)
    }

    async fn fd_advise(&mut self, _: &mut Memory<'_>, fd: Fd, offset: u64, len: u64, advice: Advice) -> Result<()> {
        // A directory can be locked.
        let file = match self.entry(fd)? {
            Entry::Directory(directory) => directory.handle.borrow(),
            _ => self.file(fd)?.handle.borrow(),
        };
        Ok(self.guarded_files().advise(file, offset, len, advice.into()).await?)
    }

    fn fd_allocate(&mut self, _: &mut Memory<'_>, fd: Fd, _offset: u64, _len: u64) -> Result<()> {
        self.file(fd)?;
        Err(Errno::Notsup.into())
    }

    async fn fd_close(&mut self, _: &mut Memory<'_>, fd: Fd) -> Result<()> {
        self.close(fd)
    }

    async fn fd_renumber(&mut self, _: &mut Memory<'_>, from: Fd, to: Fd) -> Result<()> {
        self.renumber(from, to)
    }

    async fn fd_datasync(&mut self, _: &mut Memory<'_>, fd: Fd) -> Result<()> {
        let file = self.file_or_directory(fd)?;
        Ok(self.guarded_files().sync_data(file).await?)
    }

    async fn fd_sync(&mut self, _: &mut Memory<'_>, fd: Fd) -> Result<()> {
        let file = self.file_or_directory(fd)?;
        Ok(self.guarded_files().sync(file).await?)
    }

    async fn fd_fdstat_get(&mut self, _: &mut Memory<'_>, fd: Fd) -> Result<Fdstat> {
        self.descriptor_status(fd).await
    }

    fn fd_fdstat_set_flags(&mut self, _: &mut Memory<'_>, fd: Fd, flags: Fdflags) -> Result<()> {
        let changeable = Fdflags::APPEND | Fdflags::NONBLOCK;
        match self.entry(fd)? {
            Entry::Socket(socket) => socket.is_blocking = !flags.contains(Fdflags::NONBLOCK),
            Entry::Serial(port) => port.is_blocking = !flags.contains(Fdflags::NONBLOCK),
            Entry::Input { is_blocking, .. } => *is_blocking = !flags.contains(Fdflags::NONBLOCK),
            Entry::File(file) if (file.flags | changeable).contains(flags) => {
                file.flags = (file.flags - changeable) | flags;
            }
            Entry::File(_) => return Err(Errno::Inval.into()),
            // A write always appends, and waits for room.
            Entry::Output { .. } => {}
            Entry::Directory(_) => return Err(Errno::Badf.into()),
        }
        Ok(())
    }

    fn fd_fdstat_set_rights(&mut self, _: &mut Memory<'_>, fd: Fd, _base: Rights, _inheriting: Rights) -> Result<()> {
        self.entry(fd)?;
        Err(Errno::Notsup.into())
    }

    async fn fd_filestat_get(&mut self, _: &mut Memory<'_>, fd: Fd) -> Result<Filestat> {
        self.file_status(fd).await
    }

    async fn fd_filestat_set_size(&mut self, _: &mut Memory<'_>, fd: Fd, size: u64) -> Result<()> {
        let file = self.file(fd)?.handle.borrow();
        Ok(self.guarded_files().set_size(file, size).await?)
    }

    async fn fd_filestat_set_times(
        &mut self,
        _: &mut Memory<'_>,
        fd: Fd,
        accessed: u64,
        modified: u64,
        flags: Fstflags,
    ) -> Result<()> {
        let [accessed, modified] = new_times([accessed, modified], flags)?;
        let file = self.file_or_directory(fd)?;
        Ok(self.guarded_files().set_times(file, accessed, modified).await?)
    }

    async fn fd_read(&mut self, memory: &mut Memory<'_>, fd: Fd, list: IovecArray) -> Result<u32> {
        let buffers = Buffers::for_reading(memory, list)?;
        self.read(memory, fd, buffers, Start::Position).await
    }

    async fn fd_pread(&mut self, memory: &mut Memory<'_>, fd: Fd, list: IovecArray, offset: u64) -> Result<u32> {
        let buffers = Buffers::for_reading(memory, list)?;
        self.read(memory, fd, buffers, Start::Offset(offset)).await
    }

    async fn fd_write(&mut self, memory: &mut Memory<'_>, fd: Fd, list: CiovecArray) -> Result<u32> {
        let buffers = Buffers::for_writing(memory, list)?;
        self.write(memory, fd, buffers, Start::Position).await
    }

    async fn fd_pwrite(&mut self, memory: &mut Memory<'_>, fd: Fd, list: CiovecArray, offset: u64) -> Result<u32> {
        let buffers = Buffers::for_writing(memory, list)?;
        self.write(memory, fd, buffers, Start::Offset(offset)).await
    }

    async fn fd_seek(&mut self, _: &mut Memory<'_>, fd: Fd, delta: i64, whence: Whence) -> Result<u64> {
        self.seek(fd, delta, whence).await
    }

    fn fd_tell(&mut self, _: &mut Memory<'_>, fd: Fd) -> Result<u64> {
        Ok(self.seekable(fd)?.position)
    }

    fn fd_prestat_get(&mut self, _: &mut Memory<'_>, fd: Fd) -> Result<Prestat> {
        Ok(Prestat::Dir(PrestatDir { pr_name_len: self.preopen_path(fd)?.len().try_into()? }))
    }

    fn fd_prestat_dir_name(&mut self, memory: &mut Memory<'_>, fd: Fd, buffer: Ptr<u8>, len: u32) -> Result<()> {
        let path = self.preopen_path(fd)?;
        if path.len() > len as usize {
            return Err(Errno::Nametoolong.into());
        }
        write_truncated(memory, buffer.as_array(len), path.as_bytes()).map(drop)
    }

    async fn fd_readdir(&mut self, memory: &mut Memory<'_>, fd: Fd, to: Ptr<u8>, len: u32, cookie: u64) -> Result<u32> {
        self.read_directory(memory, fd, to.as_array(len), cookie).await
    }

    async fn path_create_directory(&mut self, memory: &mut Memory<'_>, fd: Fd, path: Ptr<str>) -> Result<()> {
        let base = self.base(fd)?;
        let path = read_path(memory, path)?;
        Ok(self.guarded_files().create_directory_at(base, path).await?)
    }

    async fn path_remove_directory(&mut self, memory: &mut Memory<'_>, fd: Fd, path: Ptr<str>) -> Result<()> {
        let base = self.base(fd)?;
        let path = read_path(memory, path)?;
        Ok(self.guarded_files().remove_directory_at(base, path).await?)
    }

    async fn path_unlink_file(&mut self, memory: &mut Memory<'_>, fd: Fd, path: Ptr<str>) -> Result<()> {
        let base = self.base(fd)?;
        let path = read_path(memory, path)?;
        Ok(self.guarded_files().unlink_file_at(base, path).await?)
    }

    async fn path_filestat_get(
        &mut self,
        memory: &mut Memory<'_>,
        fd: Fd,
        lookup: Lookupflags,
        path: Ptr<str>,
    ) -> Result<Filestat> {
        self.path_status(fd, lookup, read_path(memory, path)?).await
    }

    async fn path_filestat_set_times(
        &mut self,
        memory: &mut Memory<'_>,
        fd: Fd,
        lookup: Lookupflags,
        path: Ptr<str>,
        accessed: u64,
        modified: u64,
        flags: Fstflags,
    ) -> Result<()> {
        let [accessed, modified] = new_times([accessed, modified], flags)?;
        let base = self.base(fd)?;
        let path = read_path(memory, path)?;
        Ok(self.guarded_files().set_times_at(base, lookup.into(), path, accessed, modified).await?)
    }

    async fn path_open(
        &mut self,
        memory: &mut Memory<'_>,
        fd: Fd,
        lookup: Lookupflags,
        path: Ptr<str>,
        open: Oflags,
        rights: Rights,
        _inheriting: Rights,
        flags: Fdflags,
    ) -> Result<Fd> {
        self.open(fd, read_path(memory, path)?, OpenOptions { lookup, open, rights, flags }).await
    }

    async fn path_link(
        &mut self,
        memory: &mut Memory<'_>,
        fd: Fd,
        lookup: Lookupflags,
        path: Ptr<str>,
        new_fd: Fd,
        new_path: Ptr<str>,
    ) -> Result<()> {
        let base = self.base(fd)?;
        let path = read_path(memory, path)?;
        let new_base = self.base(new_fd)?;
        let new_path = read_path(memory, new_path)?;
        Ok(self.guarded_files().link_at(base, lookup.into(), path, new_base, new_path).await?)
    }

    async fn path_rename(
        &mut self,
        memory: &mut Memory<'_>,
        fd: Fd,
        path: Ptr<str>,
        new_fd: Fd,
        new_path: Ptr<str>,
    ) -> Result<()> {
        let base = self.base(fd)?;
        let path = read_path(memory, path)?;
        let new_base = self.base(new_fd)?;
        let new_path = read_path(memory, new_path)?;
        Ok(self.guarded_files().rename_at(base, path, new_base, new_path).await?)
    }

    async fn path_symlink(&mut self, memory: &mut Memory<'_>, target: Ptr<str>, fd: Fd, path: Ptr<str>) -> Result<()> {
        let base = self.base(fd)?;
        let target = read_path(memory, target)?;
        let path = read_path(memory, path)?;
        Ok(self.guarded_files().symlink_at(base, target, path).await?)
    }

    async fn path_readlink(
        &mut self,
        memory: &mut Memory<'_>,
        fd: Fd,
        path: Ptr<str>,
        buffer: Ptr<u8>,
        len: u32,
    ) -> Result<u32> {
        let base = self.base(fd)?;
        let path = read_path(memory, path)?;
        let target = self.guarded_files().readlink_at(base, path).await?;
        write_truncated(memory, buffer.as_array(len), target.as_bytes())
    }

    async fn poll_oneoff(
        &mut self,
        memory: &mut Memory<'_>,
        subscriptions: Ptr<Subscription>,
        events: Ptr<Event>,
        count: u32,
    ) -> Result<u32> {
        self.poll(memory, subscriptions.as_array(count), events).await
    }

    /// As for a process, the low eight bits are the exit code.
    fn proc_exit(&mut self, _: &mut Memory<'_>, code: u32) -> wasmtime::Error {
        I32Exit(code.to_le_bytes()[0].into()).into()
    }

    fn proc_raise(&mut self, _: &mut Memory<'_>, _: Signal) -> Result<()> {
        Err(Errno::Notsup.into())
    }

    /// A module has one thread, and the engine preempts it.
    fn sched_yield(&mut self, _: &mut Memory<'_>) -> Result<()> {
        Ok(())
    }

    fn random_get(&mut self, memory: &mut Memory<'_>, buffer: Ptr<u8>, len: u32) -> Result<()> {
        let bytes = random::Host::get_random_bytes(self.ctx().ctx.random(), len.into()).map_err(Error::trap)?;
        Ok(memory.copy_from_slice(&bytes, buffer.as_array(len))?)
    }

    // These three cannot wait here, so `sockets` links its own in their place.
    fn sock_accept(&mut self, _: &mut Memory<'_>, _: Fd, _: Fdflags) -> Result<Fd> {
        Err(Errno::Nosys.into())
    }

    fn sock_recv(&mut self, _: &mut Memory<'_>, _: Fd, _: IovecArray, _: Riflags) -> Result<(u32, Roflags)> {
        Err(Errno::Nosys.into())
    }

    fn sock_send(&mut self, _: &mut Memory<'_>, _: Fd, _: CiovecArray, _: Siflags) -> Result<u32> {
        Err(Errno::Nosys.into())
    }

    fn sock_shutdown(&mut self, _: &mut Memory<'_>, fd: Fd, how: Sdflags) -> Result<()> {
        Ok(self.socket(fd)?.shutdown(how)?)
    }
}

impl Guest {
    fn arguments(&self) -> impl Iterator<Item = String> {
        self.environment.args.iter().map(|argument| format!("{argument}\0"))
    }

    fn variables(&self) -> impl Iterator<Item = String> {
        self.environment.variables.iter().map(|(name, value)| format!("{name}={value}\0"))
    }
}

/// The number of strings and their total size.
fn sizes(strings: impl Iterator<Item = String>) -> Result<(u32, u32)> {
    let (count, bytes) = strings.fold((0_usize, 0_usize), |(count, bytes), string| (count + 1, bytes + string.len()));
    Ok((count.try_into()?, bytes.try_into()?))
}

/// Writes the strings one after another into `buffer`, and the address of each into `pointers`.
fn write_strings(
    memory: &mut Memory<'_>,
    pointers: Ptr<Ptr<u8>>,
    mut buffer: Ptr<u8>,
    strings: impl Iterator<Item = String>,
) -> Result<()> {
    for (number, string) in (0..).zip(strings) {
        let len = string.len().try_into()?;
        memory.write(pointers.add(number)?, buffer)?;
        memory.copy_from_slice(string.as_bytes(), buffer.as_array(len))?;
        buffer = buffer.add(len)?;
    }
    Ok(())
}
