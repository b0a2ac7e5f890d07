//! Runs SeaweedFS as an S3 server on loopback, and calls it with `curl`.

use crate::harness::{eventually, has_programs, tool};
use dhow_testing::{CommandExt as _, Process};
use serde_json::json;
use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

pub const ACCESS_KEY: &str = "test-key";
pub const SECRET_KEY: &str = "test-secret";

/// The servers in the one process. Each has a port for HTTP and one for gRPC.
const PARTS: [&str; 4] = ["s3", "master", "volume", "filer"];

/// A server with one bucket.
pub struct Seaweed {
    process: Process,
    ports: [[u16; 2]; 4],
    log: PathBuf,
}

impl Seaweed {
    /// Starts the server, or reports the test as skipped.
    #[track_caller]
    pub fn start(dir: &Path) -> Option<Seaweed> {
        let weed = tool("weed");
        if !has_programs(&["curl", &weed]) {
            return None;
        }
        fs::create_dir(dir).unwrap();
        let credentials = json!([{"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}]);
        let identity = json!({"name": "test", "credentials": credentials, "actions": ["Admin"]});
        fs::write(dir.join("s3.json"), json!({"identities": [identity]}).to_string()).unwrap();
        let mut command = Command::new(weed);
        command.current_dir(dir).env_clear().env("PATH", std::env::var_os("PATH").unwrap()).env("HOME", dir);
        command.args(["server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false"]);
        command.args(["-master.peers=none", "-master.volumeSizeLimitMB=64", "-volume.max=20"]);
        command.args(["-volume.minFreeSpace=1MiB", "-s3", "-s3.config=s3.json", "-s3.port.iceberg=0"]);
        command.args(["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]);
        let listeners = PARTS.map(|_| [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap()));
        let ports = listeners.map(|pair| pair.map(|listener| listener.local_addr().unwrap().port()));
        for (part, [http, grpc]) in PARTS.iter().zip(ports) {
            command.args([format!("-{part}.port={http}"), format!("-{part}.port.grpc={grpc}")]);
        }
        let log = dir.join("log");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log).unwrap());
        let seaweed = Seaweed { process: Process::spawn(&mut command).unwrap(), ports, log };
        eventually(|| seaweed.curl("", &["--request", "PUT"]));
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
        command.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &format!("{ACCESS_KEY}:{SECRET_KEY}")]);
        command.args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]).args(args);
        command.arg(format!("{}/{key}", self.url())).try_run()
    }

    /// The keys in the bucket, sorted.
    pub fn keys(&self) -> Vec<String> {
        let listing = self.curl("", &[]).unwrap();
        listing.split("<Key>").skip(1).map(|rest| rest.split_once('<').unwrap().0.to_owned()).collect()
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
