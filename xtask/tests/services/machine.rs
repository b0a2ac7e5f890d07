//! Debian machines on the network of the guides, which can read an old and a new release.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, fs};

use dhow_testing::{Namespace, Systemd, SystemdFiles, output, tool};

pub const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Long enough for an unoptimized binary on a busy machine.
const PATIENCE: Duration = Duration::from_secs(100);

/// Runs before all commands.
const PROFILE: &str = r#"export HOME=/var/lib/home KUBECONFIG=/var/lib/dhow/dhow.kubeconfig PATH=$PATH:/run/shared
OLD=/run/shared/old RELEASE=/run/shared/new; cd
state() { systemctl show --value -p "$2" "dhow-$1"; }
"#;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Method {
    Script,
    Package,
}

pub struct Network {
    pub hub: Namespace,
    root: PathBuf,
    dir: tempfile::TempDir,
}

pub struct Machine {
    systemd: Option<Systemd>,
    pub namespace: Namespace,
    files: SystemdFiles,
}

impl Network {
    pub fn create() -> Self {
        Namespace::check_support().and_then(|()| Systemd::check_support()).unwrap();
        let (dir, cache) =
            (tempfile::tempdir().unwrap(), Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("trial"));
        let shared = dir.path().join("shared");
        [&cache, &shared].into_iter().try_for_each(fs::create_dir_all).unwrap();
        let release = |name| PathBuf::from(env::var_os(name).expect(name));
        for (name, source) in [
            ("old", release("DHOW_TEST_OLD_RELEASE")),
            ("new", release("DHOW_TEST_NEW_RELEASE")),
            ("dhow-0.5", release("DHOW_TEST_BINARY_0_5")),
            ("kubectl", tool("kubectl").into()),
            ("prometheus", tool("prometheus").into()),
            ("monitoring", Path::new(CHECKOUT).join("samples/prometheus")),
            ("visits.wasm", Path::new(CHECKOUT).join("samples/visits/visits.wasm")),
        ] {
            output(Command::new("cp").arg("-rL").arg(source).arg(shared.join(name)), "").unwrap();
        }
        Self { hub: Namespace::with_bridge("192.168.1.1").unwrap(), root: Systemd::create_root(&cache).unwrap(), dir }
    }

    /// Boots a new machine with the address `192.168.1.NUMBER`.
    pub fn add_machine(&self, number: u8) -> Machine {
        let (namespace, state) = (Namespace::create().unwrap(), self.dir.path().join(number.to_string()));
        self.hub.plug(&format!("port{number}"), &namespace, ("eth0", &format!("192.168.1.{number}"))).unwrap();
        namespace.run("ip route add default via 192.168.1.1").unwrap();
        let (data, boot_id) = (state.join("data"), state.join("boot-id"));
        let shared = (self.dir.path().join("shared"), "/run/shared");
        let files = SystemdFiles { root: self.root.clone(), state, data, shared, boot_id };
        fs::create_dir_all(files.data.join("home")).unwrap();
        Systemd::reset(&files).and_then(|()| Systemd::allow_packages(&files)).unwrap();
        let mut machine = Machine { systemd: None, namespace, files };
        machine.reboot();
        machine.resolve_api("192.168.1.10");
        machine
    }

    /// Returns the first response of a URL that succeeds.
    #[track_caller]
    pub fn get(&self, url: &str) -> String {
        let mut curl = self.hub.command("curl");
        curl.args(["-fgsSk", "--max-time", "20", "-H", "Host: visits.example.com", url]);
        insist(url, || output(&mut curl, "").map_err(|error| error.to_string()))
    }
}

impl Machine {
    pub fn reboot(&mut self) {
        self.systemd.take().map(Systemd::shut_down).transpose().unwrap();
        fs::write(&self.files.boot_id, fs::read("/proc/sys/kernel/random/uuid").unwrap()).unwrap();
        self.systemd = Some(Systemd::boot(&self.namespace, &self.files).unwrap());
    }

    /// Ends all processes at once. Their writes survive, even without a sync.
    pub fn kill(&mut self) {
        self.systemd = None;
    }

    pub fn resolve_api(&self, address: &str) {
        fs::write(self.files.state.join("etc/hosts"), format!("127.0.0.1 localhost\n{address} api.example.com\n"))
            .unwrap();
    }

    /// Returns the working directory of commands, as the test sees it.
    pub fn home(&self) -> PathBuf {
        self.files.data.join("home")
    }

    /// Runs commands as root until one fails. Returns their output, or else their error output.
    pub fn try_run(&self, commands: &str) -> Result<String, String> {
        let systemd = self.systemd.as_ref().unwrap();
        systemd.run(&["sh", "-ec", &format!("{PROFILE}{commands}")]).map_err(|error| error.to_string())
    }

    #[track_caller]
    pub fn run(&self, commands: &str) -> String {
        println!("{}$ {commands}", self.files.state.file_name().unwrap().display());
        match self.try_run(commands) {
            Ok(output) => output.trim().to_owned(),
            Err(error) => panic!("{commands}: {error}"),
        }
    }

    #[track_caller]
    pub fn refuses(&self, commands: &str, expected: &str) -> String {
        let error = self.try_run(commands).expect_err(commands);
        assert!(error.contains(expected), "{commands}: {error}");
        error
    }

    /// Repeats commands until they succeed.
    #[track_caller]
    pub fn until(&self, commands: &str) -> String {
        insist(commands, || self.try_run(commands))
    }

    /// Installs and starts a service of 0.4, whose role is `server` or `agent`.
    pub fn install_old(&self, method: Method, role: &str, options: &str, token: &str) {
        let server = "--server https://api.example.com:6443";
        let (script_role, server) = if role == "agent" { ("--agent", server) } else { ("--control", "") };
        self.run(&match method {
            Method::Script => {
                format!("DHOW_TOKEN={token} sh $OLD/install.sh --full {script_role} {server} -- {options}")
            }
            Method::Package => format!(
                "dpkg -i $OLD/dhow_*_$(dpkg --print-architecture).deb
                printf '%s\\n' 'DHOW_OPTIONS=\"{server} {options}\"' DHOW_TOKEN={token} >/etc/default/dhow-{role}
                systemctl enable --now dhow-{role}"
            ),
        });
    }

    /// Installs the new release, and starts nothing. The script's role is `--up`, `--control` or `--agent`.
    pub fn install_new(&self, method: Method, role: &str) {
        self.run(&match method {
            Method::Script => format!("sh $RELEASE/install.sh --full --no-start {role}"),
            Method::Package => {
                "[ -e /usr/bin/dhow ] || dpkg -i $RELEASE/dhow_*_$(dpkg --print-architecture).deb".into()
            }
        });
    }

    /// Waits until a service has refused for good. Returns the end of its log.
    #[track_caller]
    pub fn until_refused(&self, role: &str) -> String {
        self.until(&format!("[ $(state {role} ActiveState)/$(state {role} ExecMainStatus) = failed/78 ]"));
        self.run(&format!("journalctl --sync; journalctl -u dhow-{role} -n 10"))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking() && self.systemd.is_some() {
            let log = self.try_run(
                "journalctl -n 30 -u dhow-up -u dhow-server -u dhow-agent; dhow get pods -A -o wide 2>&1 || :",
            );
            println!("{}:\n{}", self.files.state.display(), log.unwrap_or_else(|error| error));
        }
    }
}

#[track_caller]
pub fn insist(subject: &str, mut attempt: impl FnMut() -> Result<String, String>) -> String {
    let started = Instant::now();
    loop {
        match attempt() {
            Ok(output) => return output.trim().to_owned(),
            Err(error) => assert!(started.elapsed() < PATIENCE, "{subject}: {error}"),
        }
        std::thread::sleep(Duration::from_secs(1));
    }
}
