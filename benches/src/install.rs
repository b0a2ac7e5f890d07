//! Measures the time from the install script's start to the sample's answer, with a mirror on loopback, an empty home
//! directory and only the system's tools.
//!
//! Needs a signed release from `cargo xtask dist --key FILE` (or its folder in `DHOW_RELEASE`), and `curl`.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, ensure};

use crate::cluster::root;
use crate::figure;

const INSTALL: &str = r#"curl -fsS "$DHOW_BASE_URL/install.sh" | sh -s -- --user"#;
const RUN_SAMPLE: &str = r#"
    dhow up -d --bind 127.0.0.1:0
    dhow run hello --image ~/.local/share/dhow-samples/hello-http/hello-http.wasm
    port=$(dhow get service hello -o 'jsonpath={.spec.ports[0].nodePort}')
    curl -fsS --retry 5 --retry-connrefused "http://127.0.0.1:$port/" | grep 'Hello from'"#;

pub(crate) fn measure(rounds: usize) -> anyhow::Result<()> {
    let release = std::env::var_os("DHOW_RELEASE").map_or_else(|| root().join("target/dist/release"), PathBuf::from);
    if !release.join("SHA256SUMS.sig").exists() {
        println!("SKIPPED: the installation: run `cargo xtask dist --key FILE`");
        return Ok(());
    }
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("http://{}", listener.local_addr()?);
    // If the mirror fails, so does a download.
    std::thread::spawn(move || listener.incoming().try_for_each(|stream| serve(stream?, &release)));
    let mut times = (0..rounds).map(|_| round(&url)).collect::<anyhow::Result<Vec<_>>>()?;
    for (at, name) in ["install script, median", "script start to the sample's answer, median"].into_iter().enumerate()
    {
        times.sort_unstable_by(|one, other| one[at].total_cmp(&other[at]));
        figure(name, format!("{:.1} s", times[rounds / 2][at]));
    }
    Ok(())
}

/// Returns the seconds until the script has ended, and until the sample has answered.
fn round(url: &str) -> anyhow::Result<[f64; 2]> {
    let (home, started) = (tempfile::tempdir()?, Instant::now());
    let run = |commands: &str| {
        let mut shell = Command::new("/bin/sh");
        shell.env_clear().env("PATH", format!("{}/.local/bin:/usr/bin:/bin", home.path().display()));
        shell.env("HOME", home.path()).env("DHOW_BASE_URL", url).current_dir(home.path());
        let output = shell.args(["-ec", commands]).output().context("running `sh`")?;
        ensure!(output.status.success(), "`{commands}` failed: {}", String::from_utf8_lossy(&output.stderr));
        Ok(started.elapsed().as_secs_f64())
    };
    let (installed, answered, stopped) = (run(INSTALL)?, run(RUN_SAMPLE), run("dhow down"));
    stopped.and(Ok([installed, answered?]))
}

fn serve(mut stream: TcpStream, release: &Path) -> io::Result<()> {
    let head: String =
        BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let mut file = File::open(release.join(head.split([' ', '/']).nth(2).unwrap_or_default()))?;
    write!(stream, "HTTP/1.0 200 OK\r\ncontent-length: {}\r\n\r\n", file.metadata()?.len())?;
    io::copy(&mut file, &mut stream).map(drop)
}
