//! Tests a guest's file operations in claims.

mod locks;
mod random;

use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use dhow_runtime_contract::{Mount, Scratch};
use dhow_switch::{PodIdentity, Switch};
use dhow_types::{NodeName, Rng, Uid};
use dhow_volume::{Change, QUEUE_BYTES_MAX, Replicated, Volume, Volumes};
use futures_util::FutureExt as _;
use wasmtime::component::Resource;
use wasmtime::{Engine, Store};
use wasmtime_wasi::filesystem::Descriptor;
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorFlags, ErrorCode, HostDescriptor, OpenFlags, PathFlags,
};
use wasmtime_wasi::p2::{FsResult, StreamError};

use crate::accounts::file_account::FileAccount;
use crate::accounts::memory::{MemoryBounds, MemoryMeter};
use crate::files::view::{FilesystemView, OPERATION_MAX};
use crate::guest::{Accounts, Guest, Setup, Template};
use crate::pod::PodInfo;

/// A directory, its `subPath` `sub`, and the directory again without the right to write.
const MOUNTS: usize = 3;

/// A guest without a program, and its open descriptors.
struct Instance {
    store: Store<Guest>,
    fds: Vec<u32>,
}

impl Instance {
    fn new(dir: &Path, volumes: &Volumes) -> Self {
        std::fs::create_dir_all(dir.join("sub")).unwrap();
        Self::mounting(&[(dir, "", false), (dir, "sub", false), (dir, "", true)], volumes)
    }

    fn mounting(mounts: &[(&Path, &str, bool)], volumes: &Volumes) -> Self {
        Self::with_scratch(mounts, Vec::new(), volumes)
    }

    fn with_scratch(mounts: &[(&Path, &str, bool)], scratch: Vec<Scratch>, volumes: &Volumes) -> Self {
        let mount = |(number, &(host, below, read_only)): (usize, &(&Path, &str, bool))| Mount {
            host: host.into(),
            below: below.into(),
            guest: format!("/data{number}"),
            read_only,
            volume: None,
            is_persistent: false,
        };
        let ip = IpAddr::from([127, 0, 0, 1]);
        let [namespace, name, hostname, service_account] = ["default"; 4].map(str::to_owned);
        let pod = PodIdentity { uid: Uid::new("uid"), namespace, name, ips: ip.into(), hostname, service_account };
        let files = FileAccount::default().with_volumes(volumes.clone());
        let template = Template::new(Setup {
            args: Vec::new(),
            env: [].into(),
            mounts: mounts.iter().enumerate().map(mount).collect(),
            scratch,
            image: Vec::new(),
            api_access: None,
            cluster_api: None,
            hardware: Vec::new(),
            scope: None,
            working_dir: None,
            net: Switch::new(dhow_switch::Config::new(NodeName::new("n1"), ip)).add_pod(pod),
            about: PodInfo { node: "n1".into(), container: "main".into(), labels: Vec::new() },
            stores: None,
            buckets: None,
            spin: None,
            notes: Arc::new(|_| {}),
            spans: dhow_spans::Tracer::default(),
            accounts: Accounts::new(&Arc::default(), MemoryBounds::default(), None, files),
        })
        .unwrap();
        let memory = MemoryMeter::new(template.memory().clone());
        let mut guest = template.guest(memory, io::empty(), io::empty(), io::empty());
        let fds = guest.preopens().directories().unwrap().iter().map(|(fd, _)| fd.rep()).collect();
        Self { store: Store::new(&Engine::new(wasmtime::Config::new().concurrency_support(true)).unwrap(), guest), fds }
    }

    fn files(&mut self) -> FilesystemView<'_> {
        self.store.data_mut().guarded_files()
    }

    fn fd(&self, number: usize) -> Resource<Descriptor> {
        Resource::new_borrow(self.fds[number])
    }

    /// Picks a descriptor, for a path mostly a mount.
    fn pick(&self, rng: &mut Rng, for_path: bool) -> Resource<Descriptor> {
        let among = if for_path && rng.chance(3, 4) { MOUNTS - 1 } else { self.fds.len() };
        self.fd(rng.below(among as u64) as usize)
    }

    /// Opens or creates a file in a mount, and returns its number.
    async fn create(&mut self, mount: usize, name: &str) -> usize {
        let (dir, flags) = (self.fd(mount), DescriptorFlags::READ | DescriptorFlags::WRITE);
        let opened = self.files().open_at(dir, PathFlags::empty(), name.into(), OpenFlags::CREATE, flags).await;
        self.fds.push(opened.unwrap().rep());
        self.fds.len() - 1
    }

    async fn write(&mut self, file: usize, bytes: &[u8]) -> Result<u64, ErrorCode> {
        let fd = self.fd(file);
        code(self.files().write(fd, bytes.to_vec(), 0).await)
    }

    async fn sync(&mut self, file: usize) -> Result<(), ErrorCode> {
        let fd = self.fd(file);
        code(self.files().sync(fd).await)
    }
}

fn code<T>(result: FsResult<T>) -> Result<T, ErrorCode> {
    result.map_err(|error| error.downcast().unwrap())
}

fn replicated(volumes: &Volumes, dir: &Path) -> Arc<Volume> {
    std::fs::create_dir_all(dir).unwrap();
    volumes.open_replicated(dir, Replicated::default()).unwrap()
}

async fn confirm_all(volume: Arc<Volume>) {
    let mut wanted = volume.wanted();
    loop {
        wanted.borrow_and_update().inspect(|seq| volume.confirm(*seq));
        wanted.changed().await.unwrap();
    }
}

/// A guest on a replicated volume, with the number of an open file.
async fn on_replicated() -> (tempfile::TempDir, Arc<Volume>, Instance, usize) {
    let (dir, volumes) = (tempfile::tempdir().unwrap(), Volumes::default());
    let volume = replicated(&volumes, dir.path());
    let mut guest = Instance::new(dir.path(), &volumes);
    let file = guest.create(0, "file").await;
    (dir, volume, guest, file)
}

#[tokio::test]
async fn a_file_moves_between_a_claim_and_another_directory_unless_the_claim_is_replicated() {
    let (dirs, volumes) = ([(); 4].map(|()| tempfile::tempdir().unwrap()), Volumes::default());
    let [local, other, plain, primary] = dirs.each_ref().map(|dir| dir.path());
    let _claims = [volumes.open(local), volumes.open(other), replicated(&volumes, primary)];
    std::fs::create_dir(primary.join("sub")).unwrap();
    let mut mounts = [local, other, plain, primary].map(|dir| (dir, "", false)).to_vec();
    mounts.push((primary, "sub", false));
    let mut guest = Instance::mounting(&mounts, &volumes);
    let allowed = [(0, 1), (0, 2), (2, 0), (3, 4)].map(|pair| (pair, Ok(())));
    let refused = [(2, 3), (3, 2), (3, 0)].map(|pair| (pair, Err(ErrorCode::CrossDevice)));
    for ((from, to), expected) in allowed.into_iter().chain(refused) {
        guest.create(from, "f").await;
        let (a, b, c, d) = (guest.fd(from), guest.fd(to), guest.fd(from), guest.fd(to));
        let linked = code(guest.files().link_at(a, PathFlags::empty(), "f".into(), b, format!("g{from}")).await);
        let renamed = code(guest.files().rename_at(c, "f".into(), d, "h".into()).await);
        assert_eq!((linked, renamed), (expected, expected), "{from} {to}");
    }
}

#[tokio::test]
async fn a_claim_is_not_copied_while_a_pod_can_change_it_from_outside() {
    for case in ["closed", "open", "directory", "second name", "link"] {
        let (dirs, volumes) = ([(); 2].map(|()| tempfile::tempdir().unwrap()), Volumes::default());
        let (volume, outside) = (volumes.open(dirs[0].path()), dirs[1].path().join("f"));
        let pod = volume.mount();
        let mut guest = Instance::mounting(&dirs.each_ref().map(|dir| (dir.path(), "", false)), &volumes);
        if case == "directory" { std::fs::create_dir(&outside) } else { std::fs::write(&outside, "") }.unwrap();
        match case {
            "open" => _ = guest.create(1, "f").await,
            "second name" => std::fs::hard_link(&outside, outside.with_extension("too")).unwrap(),
            _ => {}
        }
        let (from, to) = (guest.fd(1), guest.fd(0));
        match case {
            "link" => guest.files().link_at(from, PathFlags::empty(), "f".into(), to, "f".into()).await.unwrap(),
            _ => guest.files().rename_at(from, "f".into(), to, "f".into()).await.unwrap(),
        }
        drop((guest, volume.mount()));
        assert_eq!(volume.subscribe().is_ok(), matches!(case, "closed" | "open" | "directory"), "{case}");
        drop((pod, volume));
        // A link outlasts the Pod and the agent.
        let volume = Volumes::default().open(dirs[0].path());
        let refusal = volume.subscribe().err().map(|error| error.to_string().contains("`f` has a hard link"));
        assert_eq!(refusal, matches!(case, "link" | "second name").then_some(true), "{case}");
        std::fs::remove_dir_all(dirs[1].path()).unwrap();
        if case != "directory" {
            std::fs::hard_link(dirs[0].path().join("f"), dirs[0].path().join("inside")).unwrap();
        }
        assert!(volume.subscribe().is_ok(), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_removal_of_an_sqlite_journal_waits_for_the_copies_if_the_program_syncs() {
    for (name, syncs, waits) in [("sub/db-journal", true, true), ("db-journal", false, false), ("db", true, false)] {
        let (_dir, volume, mut guest, _) = on_replicated().await;
        let journal = guest.create(0, name).await;
        if syncs {
            volume.confirm(volume.last());
            guest.sync(journal).await.unwrap();
        }
        let dir = guest.fd(0);
        let removed = code(guest.files().unlink_file_at(dir, name.into()).await);
        assert_eq!(removed, if waits { Err(ErrorCode::Io) } else { Ok(()) }, "{name}");
    }
}

#[tokio::test]
async fn changes_to_a_file_that_is_mounted_alone_are_recorded() {
    let (dir, volumes) = (tempfile::tempdir().unwrap(), Volumes::default());
    std::fs::write(dir.path().join("f"), "old").unwrap();
    let volume = replicated(&volumes, dir.path());
    let mut guest = Instance::mounting(&[(dir.path(), "f", false)], &volumes);
    let (subscription, root) = (volume.subscribe().unwrap(), guest.fd(0));
    let opened = guest
        .files()
        .open_at(root, PathFlags::empty(), "data0".into(), OpenFlags::TRUNCATE, DescriptorFlags::WRITE)
        .await;
    guest.files().write(opened.unwrap(), b"new".to_vec(), 0).await.unwrap();
    let changes: Vec<_> = subscription.take_all().unwrap().into_iter().map(|record| record.change).collect();
    assert!(matches!(changes[..], [Change::SetLen { len: 0, .. }, Change::Write { .. }]), "{changes:?}");
}

#[tokio::test]
async fn a_reused_handle_does_not_inherit_a_claim() {
    let (dirs, volumes) = ([(); 2].map(|()| tempfile::tempdir().unwrap()), Volumes::default());
    let volume = volumes.open(dirs[0].path());
    let mut guest = Instance::mounting(&dirs.each_ref().map(|dir| (dir.path(), "", false)), &volumes);
    let old = guest.create(0, "f").await;
    let handle = guest.fds[old];
    guest.files().inner.table.delete(Resource::<Descriptor>::new_own(handle)).unwrap();
    let new = guest.create(1, "f").await;
    volume.fence();
    assert_eq!((guest.fds[new], guest.write(new, b"x").await), (handle, Ok(1)));
}

#[tokio::test(start_paused = true)]
async fn a_sync_succeeds_only_with_a_confirmation() {
    let (_dir, volume, mut guest, file) = on_replicated().await;
    guest.write(file, b"x").await.unwrap();
    volume.confirm(volume.last() - 1);
    for fd in [file, 0] {
        assert_eq!(guest.sync(fd).await, Err(ErrorCode::Io));
    }
    volume.confirm(volume.last());
    for fd in [file, 0] {
        assert_eq!(guest.sync(fd).await, Ok(()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_synchronous_write_succeeds_only_with_a_confirmation() {
    for sync in [DescriptorFlags::FILE_INTEGRITY_SYNC, DescriptorFlags::DATA_INTEGRITY_SYNC] {
        let (_dir, volume, mut guest, _) = on_replicated().await;
        let (dir, flags) = (guest.fd(0), DescriptorFlags::WRITE | sync);
        let mut files = guest.files();
        let file = files.open_at(dir, PathFlags::empty(), "state".into(), OpenFlags::CREATE, flags).await.unwrap();
        let fd = || Resource::new_borrow(file.rep());
        assert_eq!(code(files.get_flags(fd()).await), Ok(flags));
        for is_confirmed in [false, true] {
            let _copies = is_confirmed.then(|| tokio::spawn(confirm_all(volume.clone())));
            assert_eq!(files.write(fd(), b"x".to_vec(), 0).await.is_ok(), is_confirmed);
            let stream = files.append_via_stream(fd()).unwrap();
            let mut stream = files.inner.table.delete(stream).unwrap();
            stream.write("x".into()).unwrap();
            assert_eq!(stream.write_ready().await.is_ok(), is_confirmed);
        }
    }
}

#[tokio::test]
async fn an_instance_is_self_contained_until_it_looks_into_a_volume() {
    let dir = tempfile::tempdir().unwrap();
    let root = Scratch { host: dir.path().join("root"), guest: "/".into(), files: Vec::new(), read_only: false };
    let mut guest = Instance::with_scratch(&[(dir.path(), "", false)], vec![root], &Volumes::default());
    // Each instance of a Python handler starts like this.
    let (root, fd) = (guest.fd(0), guest.fd(1));
    guest.files().create_directory_at(root, "app".into()).await.unwrap();
    guest.files().get_type(fd).await.unwrap();
    assert!(guest.store.data().is_self_contained());
    let fd = guest.fd(1);
    guest.files().stat_at(fd, PathFlags::empty(), "missing".into()).await.unwrap_err();
    assert!(!guest.store.data().is_self_contained());
}

#[tokio::test]
async fn a_fence_fails_open_descriptors_and_streams() {
    let (_dir, volume, mut guest, file) = on_replicated().await;
    guest.write(file, b"x").await.unwrap();
    let [a, b, c, d] = [(); 4].map(|()| guest.fd(file));
    let (input, output) = (guest.files().read_via_stream(a, 0).unwrap(), guest.files().append_via_stream(b).unwrap());
    let table = guest.files().inner.table;
    let (mut input, mut output) = (table.delete(input).unwrap(), table.delete(output).unwrap());
    volume.fence();
    assert!(matches!(input.blocking_read(1).await, Err(StreamError::LastOperationFailed(_))));
    assert!(matches!(output.blocking_write_and_flush("y".into()).await, Err(StreamError::LastOperationFailed(_))));
    assert_eq!(code(guest.files().read(c, 1, 0).await), Err(ErrorCode::Io));
    assert_eq!((guest.write(file, b"y").await, guest.sync(file).await), (Err(ErrorCode::Io), Err(ErrorCode::Io)));
    volume.unfence();
    volume.confirm(volume.last());
    assert_eq!(guest.files().read(d, 9, 0).await.unwrap().0, b"x");
    assert_eq!(guest.sync(file).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_write_that_gives_up_waiting_for_a_subscriber_never_happens() {
    let (dir, volume, mut guest, file) = on_replicated().await;
    let subscription = volume.subscribe().unwrap();
    guest.write(file, &vec![1; QUEUE_BYTES_MAX - (128 << 10)]).await.unwrap();
    guest.write(file, &vec![1; 256 << 10]).await.unwrap();
    let fd = guest.fd(file);
    let stream = guest.files().append_via_stream(fd).unwrap();
    let mut stream = guest.files().inner.table.delete(stream).unwrap();
    assert_eq!(stream.check_write().unwrap(), 0);
    assert_eq!(guest.write(file, b"timed out").await, Err(ErrorCode::Io));
    assert!(guest.write(file, b"killed").now_or_never().is_none());

    subscription.take_all().unwrap();
    stream.ready().await;
    assert!(stream.check_write().unwrap() > 0);
    tokio::time::sleep(OPERATION_MAX).await;
    assert_eq!(subscription.take_all().unwrap(), []);
    assert_eq!(std::fs::read(dir.path().join("file")).unwrap()[0], 1);
}

#[tokio::test]
async fn a_write_in_the_background_is_recorded_when_it_happens() {
    let (_dir, volume, mut guest, file) = on_replicated().await;
    let (subscription, fd) = (volume.subscribe().unwrap(), guest.fd(file));
    let stream = guest.files().append_via_stream(fd).unwrap();
    let mut stream = guest.files().inner.table.delete(stream).unwrap();
    guest.write(file, b"first").await.unwrap();
    {
        let paused = volume.pause();
        stream.write("late".into()).unwrap();
        assert_eq!(paused.last(), subscription.start() + 1);
    }
    stream.cancel().await;
    let change = subscription.take_all().unwrap().pop().unwrap().change;
    assert!(matches!(&change, Change::Write { offset: 5, bytes, .. } if bytes == "late"), "{change:?}");
}

#[tokio::test]
async fn a_descriptor_of_a_local_volume_does_not_retry_a_failed_sync() {
    let (dir, volumes) = (tempfile::tempdir().unwrap(), Volumes::default());
    let _volume = volumes.open(dir.path());
    let mut guest = Instance::new(dir.path(), &volumes);
    let (file, other) = (guest.create(0, "file").await, guest.create(0, "file").await);
    let fd = guest.fd(file);
    // A device that cannot be synced stands in for the file once.
    let swap = |guest: &mut Instance, with| match guest.files().inner.table.get_mut(&fd).unwrap() {
        Descriptor::File(file) => std::mem::replace(&mut file.file, with),
        Descriptor::Dir(_) => unreachable!(),
    };
    let real = swap(&mut guest, Arc::new(File::open("/dev/null").unwrap()));
    assert!(guest.sync(file).await.is_err());
    swap(&mut guest, real);
    assert_eq!((guest.sync(file).await, guest.sync(other).await), (Err(ErrorCode::Io), Ok(())));
}
