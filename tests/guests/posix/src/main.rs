//! Checks the file semantics of WASI preview 1 through the standard library, in the empty directory `/data`. It panics at
//! the first difference from POSIX.

use std::fs::{self, File, FileTimes, OpenOptions};
use std::io::{ErrorKind, IoSlice, IoSliceMut, IsTerminal, Read, Seek, SeekFrom, Write};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant, UNIX_EPOCH};

fn main() {
    large_transfers_are_whole();
    vectors_and_positions();
    appending();
    metadata_and_links();
    directories();
    let began = Instant::now();
    std::thread::sleep(Duration::from_millis(20));
    assert!(began.elapsed() >= Duration::from_millis(20));
    println!("terminal: {} {}", std::io::stdin().is_terminal(), std::io::stdout().is_terminal());
}

fn create(path: &str) -> File {
    OpenOptions::new().read(true).write(true).create_new(true).open(path).unwrap()
}

fn large_transfers_are_whole() {
    let bytes: Vec<u8> = (0..200_000_u32).map(|number| (number % 251) as u8).collect();
    let mut file = create("/data/large");
    assert_eq!(file.write(&bytes).unwrap(), bytes.len());
    file.rewind().unwrap();
    let mut read = vec![0; bytes.len() + 10];
    assert_eq!(file.read(&mut read).unwrap(), bytes.len());
    assert!(read[..bytes.len()] == bytes);
    assert_eq!(file.read(&mut read).unwrap(), 0);
}

fn vectors_and_positions() {
    let mut file = create("/data/vectors");
    assert_eq!(file.write_vectored(&[&b"one"[..], b"", b" two"].map(IoSlice::new)).unwrap(), 7);
    assert_eq!(file.seek(SeekFrom::End(-6)).unwrap(), 1);
    let (mut first, mut second) = ([0; 2], [0; 8]);
    assert_eq!(file.read_vectored(&mut [IoSliceMut::new(&mut first), IoSliceMut::new(&mut second)]).unwrap(), 6);
    assert_eq!((&first, &second), (b"ne", b" two\0\0\0\0"));
    assert_eq!(file.seek(SeekFrom::Current(-8)).unwrap_err().kind(), ErrorKind::InvalidInput);
    file.set_len(3).unwrap();
    file.write_all(b"!").unwrap();
    file.sync_all().unwrap();
    assert_eq!(fs::read("/data/vectors").unwrap(), b"one\0\0\0\0!");
    let number = file.as_raw_fd();
    drop(file);
    let mut read_only = File::open("/data/vectors").unwrap();
    assert_eq!(read_only.as_raw_fd(), number);
    assert!(read_only.write(b"x").is_err());
}

fn appending() {
    fs::write("/data/log", "a").unwrap();
    let mut files = [(); 2].map(|()| OpenOptions::new().append(true).open("/data/log").unwrap());
    for (which, text) in [(0, "b"), (1, "c"), (0, "d")] {
        files[which].write_all(text.as_bytes()).unwrap();
    }
    assert_eq!(fs::read_to_string("/data/log").unwrap(), "abcd");
    assert_eq!(files[0].stream_position().unwrap(), 4);
}

fn metadata_and_links() {
    let time = UNIX_EPOCH + Duration::new(1_000_000_000, 5000);
    create("/data/old").set_times(FileTimes::new().set_modified(time)).unwrap();
    fs::rename("/data/old", "/data/new").unwrap();
    fs::hard_link("/data/new", "/data/hard").unwrap();
    #[allow(deprecated, reason = "the only symbolic link of the standard library that every target has")]
    fs::soft_link("hard", "/data/soft").unwrap();
    assert_eq!(fs::read_link("/data/soft").unwrap().to_str(), Some("hard"));
    assert!(fs::symlink_metadata("/data/soft").unwrap().is_symlink());
    assert_eq!(fs::metadata("/data/soft").unwrap().modified().unwrap(), time);
    assert_eq!(fs::metadata("/data/old").unwrap_err().kind(), ErrorKind::NotFound);
    assert!(fs::read_dir("/data/..").unwrap().any(|entry| entry.unwrap().file_name() == "data"));
}

/// The listing needs several calls, and entries are removed between them.
fn directories() {
    fs::create_dir("/data/many").unwrap();
    for number in 0..100 {
        create(&format!("/data/many/{number:0100}"));
    }
    for entry in fs::read_dir("/data/many").unwrap().map(Result::unwrap) {
        assert!(entry.file_type().unwrap().is_file());
        fs::remove_file(entry.path()).unwrap();
    }
    fs::remove_dir("/data/many").unwrap();
}
