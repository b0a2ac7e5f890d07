//! Tests the quotas and timeouts of file operations.

use std::os::unix::fs::MetadataExt;

use wasmtime::component::ResourceTable;
use wasmtime_wasi::filesystem::WasiFilesystemCtx;

use super::*;
use crate::accounts::quota::Quotas;
use crate::files::working_dir::Start;

mod working_dir;

/// An instance without a program.
pub(crate) struct State {
    files: Files,
    ctx: WasiFilesystemCtx,
    table: ResourceTable,
    cli: WasiCliCtx,
    stop: Arc<StopNotice>,
    handles: Handles,
    claims: Claims,
    preopens: Vec<(Resource<Descriptor>, String)>,
}

impl State {
    pub(crate) fn new(files: Files) -> Self {
        Self::starting(files, &Start::default())
    }

    fn starting(files: Files, start: &Start) -> Self {
        let (ctx, table, cli, stop, handles, claims, preopens) = Default::default();
        let mut state = Self { files, ctx, table, cli, stop, handles, claims, preopens };
        state.preopens = state.view().preopen(start).unwrap();
        state
    }

    fn view(&mut self) -> FilesystemView<'_> {
        let Self { files, ctx, table, cli, stop, handles, claims, .. } = self;
        FilesystemView { inner: WasiFilesystemCtxView { ctx, table }, files, cli, stop, handles, claims }
    }

    fn preopens(&self) -> Vec<u32> {
        self.preopens.iter().map(|(fd, _)| fd.rep()).collect()
    }

    async fn open(&mut self, dir: u32, path: &str, flags: OpenFlags) -> Result<Resource<Descriptor>, ErrorCode> {
        let dir = Resource::new_borrow(dir);
        let mut view = self.view();
        let opened = view.open_at(dir, PathFlags::SYMLINK_FOLLOW, path.into(), flags, DescriptorFlags::READ).await;
        opened.map_err(|error| error.downcast().unwrap())
    }

    /// Reads a file by an absolute path.
    pub(crate) async fn read(&mut self, path: &str) -> Result<String, ErrorCode> {
        let file = self.open(self.preopens()[0], path, OpenFlags::empty()).await?;
        Ok(String::from_utf8(self.view().read(file, 100, 0).await.unwrap().0).unwrap())
    }

    pub(crate) async fn list(&mut self, path: &str) -> Result<String, ErrorCode> {
        let dir = self.open(self.preopens()[0], path, OpenFlags::DIRECTORY).await?;
        let entries = self.view().dir_call(&dir).unwrap().unwrap().list().await.unwrap();
        Ok(entries.into_iter().map(|entry| entry.unwrap().0).collect::<Vec<_>>().join(" "))
    }
}

#[tokio::test]
async fn a_volume_keeps_its_files_and_holds_no_more_than_it_may() {
    let root = tempfile::tempdir().unwrap();
    let [a, b, c] = ["a", "b", "c"].map(|name| root.path().join(name));
    [&a, &b, &c].iter().for_each(|dir| std::fs::create_dir(dir).unwrap());
    std::fs::write(a.join("f"), "text").unwrap();
    let account = Arc::new(FileAccount::new(&Quotas::default(), &[(a.clone(), 1 << 20), (b.clone(), 1 << 20)]));
    let mut state = State::new(Files::mounting(&[(&a, "/a"), (&b, "/b"), (&c, "/c")], account).unwrap());
    let dirs = state.preopens();
    let dir = |number: usize| Resource::new_borrow(dirs[number]);
    let mut view = state.view();
    let refused = |done: FsResult<()>| matches!(done.map_err(|e| e.downcast().unwrap()), Err(ErrorCode::CrossDevice));
    for (from, to, stays) in [(0, 1, true), (0, 2, true), (2, 0, true), (0, 0, false)] {
        let flags = PathFlags::empty();
        let linked = view.link_at(dir(from), flags, "f".to_owned(), dir(to), "g".to_owned()).await;
        let renamed = view.rename_at(dir(from), "f".to_owned(), dir(to), "h".to_owned()).await;
        assert_eq!((refused(linked), refused(renamed)), (stays, stays), "{from} {to}");
    }
    assert!(root.path().join("a/g").exists() && root.path().join("a/h").exists());
    // Links that lead far take more than their names.
    let (far, mut links) = ("x".repeat(1000), 0);
    while view.symlink_at(dir(0), far.clone(), links.to_string()).await.is_ok() {
        links += 1;
        assert!(links < 1 << 20, "a volume of 1 MiB cannot hold this many links");
    }
    let entries = std::fs::read_dir(root.path().join("a")).unwrap().map(|entry| entry.unwrap().metadata().unwrap());
    let held: u64 = entries.filter(|meta| meta.is_symlink()).map(|meta| 1024 + meta.blocks() * 512).sum();
    assert!(links > 100 && held <= 1 << 20, "{links} links in {held} bytes");
}

#[tokio::test]
async fn a_claim_fills_to_its_size_at_any_depth_and_in_any_shape() {
    const SIZE: u64 = 1 << 20;
    for shape in ["write", "stream", "append", "directories"] {
        let root = tempfile::tempdir().unwrap();
        let host = root.path().to_owned();
        let volumes = dhow_volume::Volumes::default();
        let volume = volumes.open_replicated(&host, Default::default()).unwrap();
        let account = FileAccount::new(&Quotas::default(), &[(host.clone(), SIZE)]).with_volumes(volumes);
        let mut state = State::new(Files::mounting(&[(&host, "/x")], Arc::new(account)).unwrap());
        let mut dir = state.preopens()[0];
        let mut view = state.view();
        let (fd, name, plain) = (Resource::<Descriptor>::new_borrow, "n".repeat(255), PathFlags::empty());
        for _ in 0..110 {
            view.create_directory_at(fd(dir), name.clone()).await.unwrap();
            dir = view
                .open_at(fd(dir), plain, name.clone(), OpenFlags::DIRECTORY, DescriptorFlags::READ)
                .await
                .unwrap()
                .rep();
        }
        let file = view.open_at(fd(dir), plain, name, OpenFlags::CREATE, DescriptorFlags::WRITE).await.unwrap().rep();
        // Each write puts one byte into each of two pages.
        for offset in (1..2000).map(|index| (index << 30) - 1) {
            view.set_size(fd(file), offset).await.unwrap();
            let fits = match shape {
                "write" => view.write(fd(file), vec![1; 2], offset).await.is_ok(),
                "directories" => view.create_directory_at(fd(dir), offset.to_string()).await.is_ok(),
                _ => {
                    let stream =
                        view.output(fd(file), if shape == "append" { Offset::End } else { Offset::At(offset) });
                    let mut stream = view.inner.table.delete(stream.unwrap()).unwrap();
                    stream.blocking_write_and_flush(vec![1; 2].into()).await.is_ok()
                }
            };
            if !fits {
                break;
            }
        }
        let size = dhow_volume::Usage::of(root.path()).unwrap().size();
        assert!(size.abs_diff(SIZE) <= 16 << 10, "{shape}: {size}");
        assert!(!volume.take_disk_full(), "a full claim is not a full disk");
    }
}

#[tokio::test]
async fn a_move_to_another_file_system_says_so() {
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir_in("/dev/shm").unwrap()];
    std::fs::write(dirs[0].path().join("f"), "text").unwrap();
    let mut state =
        State::new(Files::mounting(&[(dirs[0].path(), "/a"), (dirs[1].path(), "/b")], Arc::default()).unwrap());
    let found = state.preopens();
    let mut view = state.view();
    let dir = |number: usize| Resource::new_borrow(found[number]);
    let moved = view.rename_at(dir(0), "f".to_owned(), dir(1), "g".to_owned()).await;
    assert_eq!(moved.unwrap_err().downcast().unwrap(), ErrorCode::CrossDevice);
    let linked = view.link_at(dir(0), PathFlags::empty(), "f".to_owned(), dir(1), "g".to_owned()).await;
    assert_eq!(linked.unwrap_err().downcast().unwrap(), ErrorCode::CrossDevice);
}

/// A disk that never answers.
struct Hung;

#[async_trait::async_trait]
impl Pollable for Hung {
    async fn ready(&mut self) {
        std::future::pending().await
    }
}

impl InputStream for Hung {
    fn read(&mut self, _: usize) -> StreamResult<Bytes> {
        Ok(Bytes::new())
    }
}

#[tokio::test(start_paused = true)]
async fn what_hangs_is_given_up_and_fails_from_then_on() {
    let began = Instant::now();
    let hung = || Guarded::new(Box::new(Hung) as DynInputStream, &Arc::default());
    let mut stream = hung();
    assert!(matches!(stream.blocking_read(1).await, Err(StreamError::LastOperationFailed(_))));
    assert_eq!(began.elapsed(), OPERATION_MAX);
    assert!(matches!(stream.read(1), Err(StreamError::LastOperationFailed(_))));
    // Who asks again and again gets no more time.
    let (mut stream, began) = (hung(), Instant::now());
    for _ in 0..10 {
        if timeout(OPERATION_MAX / 4, stream.ready()).await.is_ok() {
            break;
        }
    }
    assert_eq!(began.elapsed(), OPERATION_MAX);
    assert!(matches!(stream.read(1), Err(StreamError::LastOperationFailed(_))));
    assert!(compared(std::future::pending()).await.is_err());
}
