//! Repeats operations on files for `benches/compare/containers.py`.
//!
//! It answers `GET /read/FOLDER` and `GET /journal/FOLDER` on port 8080 with the number of rounds a second.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

const LENGTH: Duration = Duration::from_millis(300);
const PAGE: [u8; 4096] = [1; 4096];

fn main() -> io::Result<()> {
    fs::create_dir_all("/data/a/b")?;
    fs::copy("/srv/a/b/small", "/data/a/b/small")?;
    for stream in TcpListener::bind("0.0.0.0:8080")?.incoming() {
        answer(&stream?)?;
    }
    Ok(())
}

fn answer(mut stream: &TcpStream) -> io::Result<()> {
    let head = BufReader::new(stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let head: Vec<_> = head.collect();
    let Some(path) = head.first().and_then(|line| line.split(' ').nth(1)) else { return Ok(()) };
    let rate = if let Some(folder) = path.strip_prefix("/read") {
        let small = format!("{folder}/small");
        measure(|| File::open(&small)?.read_exact(&mut [0; 100]))?
    } else if let Some(folder) = path.strip_prefix("/journal") {
        let mut database = File::create(format!("{folder}/db"))?;
        measure(|| commit(folder, &mut database))?
    } else {
        return Err(io::Error::other(format!("unknown path {path}")));
    };
    stream.write_all(format!("HTTP/1.0 200 OK\r\n\r\n{rate}").as_bytes())
}

fn measure(mut round: impl FnMut() -> io::Result<()>) -> io::Result<f64> {
    let begun = Instant::now();
    let mut count = 0;
    while begun.elapsed() < LENGTH {
        // Reading the clock is a call into the node too.
        (0..10).try_for_each(|_| round())?;
        count += 10;
    }
    Ok(f64::from(count) / begun.elapsed().as_secs_f64())
}

/// Changes one page as SQLite does on WASI, with a rollback journal and a directory as its lock.
fn commit(folder: &str, database: &mut File) -> io::Result<()> {
    let lock = format!("{folder}/db.lock");
    let path = format!("{folder}/db-journal");
    fs::create_dir(&lock)?;
    let mut journal = File::create(&path)?;
    journal.write_all(&PAGE)?;
    journal.sync_all()?;
    database.rewind()?;
    database.write_all(&PAGE)?;
    database.sync_all()?;
    drop(journal);
    fs::remove_file(path)?;
    fs::remove_dir(lock)
}
