//! Tests ports against pseudo-terminals.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::path::Path;

use tokio::time::timeout;

use super::*;

const SETTINGS: Settings = Settings { baud_rate: 9600, data_bits: 8, parity: Parity::None, stop_bits: 1 };
const HOUR_MS: u32 = 3_600_000;

/// Links `path` to a new pseudo-terminal, and returns the device's side.
fn plug(path: &Path) -> File {
    let master = File::options().read(true).write(true).open("/dev/ptmx").unwrap();
    let mut number: libc::c_uint = 0;
    // SAFETY: the descriptor is open, and TIOCGPTN writes one integer.
    unsafe {
        assert_eq!(libc::unlockpt(master.as_raw_fd()), 0);
        assert_eq!(libc::ioctl(master.as_raw_fd(), libc::TIOCGPTN, &mut number), 0);
    }
    std::os::unix::fs::symlink(format!("/dev/pts/{number}"), path).unwrap();
    master
}

async fn open(device: &Arc<Device>, settings: Settings) -> Result<Port, Error> {
    let connection = Some(device.connect(settings).await?);
    Ok(Port { device: device.clone(), settings, connection, stop: Arc::default(), was_interrupted: false })
}

/// Waits until the device is closed, which on a busy machine can take longer than `open` waits.
async fn closed(device: &Device) {
    drop(device.permit.acquire().await.unwrap());
}

async fn read(port: &mut Port, timeout_ms: u32) -> Result<Vec<u8>, Error> {
    let mut bytes = [0; 256];
    let read = port.transfer(Interest::READABLE, deadline(timeout_ms), |fd| rustix::io::read(fd, &mut bytes[..]));
    let count = timeout(Duration::from_secs(30), read).await.expect("the read ends")?;
    Ok(bytes[..count].to_vec())
}

#[tokio::test]
async fn every_byte_passes_unchanged_also_after_the_device_was_unplugged() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("tty");
    let device = Arc::new(Device::new("meter", path.clone()));
    assert!(matches!(open(&device, SETTINGS).await, Err(Error::Disconnected)));
    let mut master = plug(&path);
    let mut port = open(&device, Settings { baud_rate: 250_000, stop_bits: 2, ..SETTINGS }).await.unwrap();
    let all: Vec<u8> = (0..=255).collect();
    for _ in 0..2 {
        assert!(read(&mut port, 0).await.unwrap().is_empty());
        let line = termios::tcgetattr(&master).unwrap();
        assert_eq!((line.output_speed(), line.control_modes.contains(ControlModes::CSTOPB)), (250_000, true));
        master.write_all(&all).unwrap();
        let mut received = Vec::new();
        while received.len() < all.len() {
            received.extend(read(&mut port, HOUR_MS).await.unwrap());
        }
        assert_eq!(received, all);
        let written = port.transfer(Interest::WRITABLE, deadline(0), |fd| rustix::io::write(fd, &all)).await;
        assert_eq!(written.unwrap(), all.len());
        master.read_exact(&mut received).unwrap();
        assert_eq!(received, all);

        std::fs::remove_file(&path).unwrap();
        let (waiting, ()) = tokio::join!(read(&mut port, HOUR_MS), async move { drop(master) });
        assert!(matches!(waiting, Err(Error::Disconnected)), "{waiting:?}");
        closed(&device).await;
        assert!(matches!(read(&mut port, 0).await, Err(Error::Disconnected)));
        master = plug(&path);
    }
}

#[tokio::test]
async fn a_port_has_one_user_and_valid_settings() {
    let dir = tempfile::tempdir().unwrap();
    let (path, file) = (dir.path().join("tty"), dir.path().join("file"));
    let _master = plug(&path);
    std::fs::write(&file, "text").unwrap();
    let [device, alias, no_terminal] = [path.clone(), path, file].map(|path| Arc::new(Device::new("meter", path)));
    for settings in [
        Settings { baud_rate: 0, ..SETTINGS },
        Settings { data_bits: 9, ..SETTINGS },
        Settings { stop_bits: 0, ..SETTINGS },
    ] {
        assert!(matches!(open(&device, settings).await, Err(Error::InvalidSettings(_))), "{settings:?}");
    }
    assert!(matches!(open(&no_terminal, SETTINGS).await, Err(Error::Other(why)) if why.contains("not a serial port")));
    let port = open(&device, SETTINGS).await.unwrap();
    assert!(matches!(open(&device, SETTINGS).await, Err(Error::Busy)));
    assert!(matches!(open(&alias, SETTINGS).await, Err(Error::Busy)));
    drop(port);
    closed(&device).await;
    open(&device, SETTINGS).await.unwrap();
}

#[tokio::test]
async fn the_stop_notice_ends_one_wait_and_a_full_buffer_times_out() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("tty");
    let mut master = plug(&path);
    let mut port = open(&Arc::new(Device::new("meter", path)), SETTINGS).await.unwrap();
    let stop = port.stop.clone();
    let (interrupted, ()) = tokio::join!(read(&mut port, HOUR_MS), async { stop.give(deadline(HOUR_MS)) });
    assert!(interrupted.unwrap().is_empty());
    let (answer, sent) = tokio::join!(read(&mut port, HOUR_MS), async { master.write_all(b"k") });
    assert_eq!((answer.unwrap(), sent.is_ok()), (b"k".to_vec(), true));
    // The device reads nothing, so this ends only by the timeout.
    let write = |fd: &OwnedFd| rustix::io::write(fd, &[0; 4096]);
    while port.transfer(Interest::WRITABLE, deadline(10), write).await.unwrap() > 0 {}
}
