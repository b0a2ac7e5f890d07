//! Runs SeaweedFS as an S3 server on loopback, and calls it with `curl`.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::servers::SUPERVISOR;
use crate::{CommandExt as _, Process, require_programs, tool, wait_until};

/// The servers in the one process. Each has a port for HTTP and one for gRPC.
const PARTS: [&str; 4] = ["s3", "master", "volume", "filer"];

/// A server with one bucket.
pub struct Seaweed {
    process: Process,
    ports: [[u16; 2]; 4],
    log: PathBuf,
}

impl Seaweed {
    pub const ACCESS_KEY: &str = "test-key";
    pub const SECRET_KEY: &str = "test-secret";

    /// Starts the server, or reports the test as skipped.
    #[track_caller]
    pub fn start(dir: &Path) -> Option<Seaweed> {
        let weed = tool("weed");
        if let Err(missing) = require_programs(&["curl", &weed]) {
            missing.skip();
            return None;
        }
        let credentials = format!(r#"{{"accessKey": "{}", "secretKey": "{}"}}"#, Self::ACCESS_KEY, Self::SECRET_KEY);
        let identity = format!(r#"{{"name": "test", "credentials": [{credentials}], "actions": ["Admin"]}}"#);
        fs::create_dir(dir).expect("the directory is new");
        fs::write(dir.join("s3.json"), format!(r#"{{"identities": [{identity}]}}"#)).expect("it is writable");
        let mut command = Command::new("sh");
        command.args(["-c", SUPERVISOR, "KILL", &weed]);
        command.current_dir(dir).env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default()).env("HOME", dir);
        command.args(["server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false"]);
        command.args(["-master.peers=none", "-master.volumeSizeLimitMB=64", "-volume.max=20"]);
        command.args(["-volume.minFreeSpace=1MiB", "-s3", "-s3.config=s3.json", "-s3.port.iceberg=0"]);
        command.args(["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]);
        let listeners = PARTS.map(|_| [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port is free")));
        let ports = listeners.map(|pair| pair.map(|listener| listener.local_addr().expect("it has an address").port()));
        for (part, [http, grpc]) in PARTS.iter().zip(ports) {
            command.args([format!("-{part}.port={http}"), format!("-{part}.port.grpc={grpc}")]);
        }
        let log = dir.join("log");
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(File::create(&log).expect("it is writable"));
        let seaweed = Seaweed { process: Process::spawn(&mut command).expect("`sh` is installed"), ports, log };
        wait_until("SeaweedFS to start", || {
            std::thread::sleep(std::time::Duration::from_millis(100));
            seaweed.curl("", &["--request", "PUT"]).is_ok()
        });
        Some(seaweed)
    }

    /// The URL of the bucket.
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}/backups", self.ports[0][0])
    }

    pub fn port(&self) -> u16 {
        self.ports[0][0]
    }

    /// Sends a signed request for a key in the bucket, as `docs/operate/backup.md` does.
    pub fn curl(&self, key: &str, args: &[&str]) -> Result<String, String> {
        let mut command = Command::new("curl");
        command.args(["--disable", "--noproxy", "*", "--silent", "--show-error", "--fail"]);
        command.args([
            "--aws-sigv4",
            "aws:amz:us-east-1:s3",
            "--user",
            &format!("{}:{}", Self::ACCESS_KEY, Self::SECRET_KEY),
        ]);
        command.args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]).args(args);
        command.arg(format!("{}/{key}", self.url())).try_run()
    }

    /// The keys in the bucket, sorted.
    pub fn keys(&self) -> Vec<String> {
        let listing = self.curl("", &[]).expect("the server lists its bucket");
        listing.split("<Key>").skip(1).filter_map(|rest| Some(rest.split_once('<')?.0.to_owned())).collect()
    }
}

impl Drop for Seaweed {
    #[allow(clippy::print_stderr, reason = "the test harness captures it")]
    fn drop(&mut self) {
        self.process.end();
        // No option moves these sockets into the test's directory.
        for (part, [_, grpc]) in PARTS.iter().zip(self.ports) {
            let _removed = fs::remove_file(format!("/tmp/seaweedfs-{part}-grpc-{grpc}.sock"));
        }
        if std::thread::panicking() {
            eprintln!("---- log of SeaweedFS ----\n{}", fs::read_to_string(&self.log).unwrap_or_default());
        }
    }
}
