//! Runs `deploy/install.sh` on signed releases: in dash with the system's tools, and in BusyBox with its own.
//!
//! The script's `PATH` has only the listed tools, so it never reaches this machine's service manager.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{MetadataExt as _, symlink};

use super::*;

const TOOLS: &str =
    "cat chmod cmp cp dirname find grep head id ln mkdir mktemp mv readlink rm rmdir sed sort tar touch tr uname xzcat";

/// Defines `install`, which pipes a release's script into the shell. Functions replace waits and systemd, whose
/// service keeps running unless the file `crash` exists.
const PRELUDE: &str = r#"
install() { release=$1; shift; cat stand-ins "$release/install.sh" | sh -s -- --from "$release" "$@"; }
cat >stand-ins <<'EOF'
sync() { :; }; sleep() { :; }; loginctl() { :; }; journalctl() { :; }
systemctl() {
    case $2 in
        show-environment) [ ! -e no-systemd ] ;;
        is-active) [ -e running ] && echo active ;;
        show) if [ -e crash ]; then echo MainPID=0; else echo MainPID=7; fi ;;
        restart) "$HOME/.local/bin/dhow" --version >>running ;;
        stop) rm -f running ;;
    esac
}
EOF
"#;

const JOIN: &str =
    "echo secret >token; install v9 --user --agent --server https://a.invalid --token-file token -- --name one";
const SETTINGS: &str = "home/.config/dhow/dhow-agent";

/// A directory with `home`, the releases `v9` and `v10`, and `other` from another publisher.
struct Machine(tempfile::TempDir);

#[test]
fn bad_input_leaves_the_installation_as_it_was() {
    for machine in Machine::all() {
        machine.succeeds(JOIN);
        let before = machine.files("home");
        for (commands, expected) in [
            ("for f in bad/*.xz; do echo >>$f; done; install bad --user", "does not match its signed checksum"),
            ("for f in bad/*.xz; do head -c 99 v10/${f#*/} >$f; done; install bad --user", "truncated"),
            ("rm bad/*.xz; install bad --user", "cannot get bad/dhow-agent-0.10.0-"),
            ("echo >>bad/SHA256SUMS; install bad --user", "does not match the key"),
            (": >bad/SHA256SUMS.sig; install bad --user", "does not match the key"),
            ("rm bad/SHA256SUMS.sig; install bad --user", "unsigned"),
            ("head -c 3000000 /dev/zero >bad/SHA256SUMS; install bad --user", "cannot get bad/SHA256SUMS"),
            ("install other --user", "does not match the key in /"),
            ("install v10 --user --key token", "no ECDSA public key"),
            ("install v10 --user --from nowhere", "neither a directory nor"),
            ("install v10 --user --version 0.11.0", "has version 0.10.0"),
            (
                "echo 'uname() { [ $1 = -s ] && echo Linux || echo armv7l; }' >>stand-ins; HOME=$HOME/b install v10 --user",
                "architecture armv7l",
            ),
            ("install v10 --user --arch $FOREIGN", "cannot replace"),
            ("install v10 --user --arch $FOREIGN --full", "has no full binary"),
            ("install v10 --user --prefix elsewhere", "already installed in"),
            ("install v10 --user --control --small", "needs the full binary"),
            ("install v10 --user --control --slim", "omit --slim"),
            ("install v10 --user --control --agent", "exclude each other"),
            ("install v10 --user --agent --server", "needs a value"),
            ("install v10 --user --agent --server a:6443", "must be https://"),
            ("install v10 --user --agent -- --token=x", "other users can see"),
            ("install v10 --user --agent -- --name 'a b'", "needs quoting"),
            ("install v10 --user --agent -- --typo", "does not accept"),
            ("install v10 --user --purge", "needs --uninstall"),
            ("HOME=$HOME/b install v10 --user --agent", "needs --server"),
            ("HOME=$HOME/b install v10 --user --agent --server https://a.invalid", "needs a token"),
            ("HOME=$HOME/b install v10 --user --uninstall --purge", "deletes no data"),
            (": >no-systemd; install v10 --user --agent", "cannot reach systemd"),
            (": >crash; install v10 --user --full --agent -- --name two", "previous state was restored"),
            ("L=home/.config/dhow/lock; ln -s $$ $L; trap 'rm $L' EXIT; install v10 --user", "cannot lock"),
            ("sed '$d' v10/install.sh >bad/install.sh; install bad --user", "end of file"),
        ] {
            let error =
                machine.run(&format!("rm -rf bad crash no-systemd; cp -r v10 bad; {commands}")).expect_err(commands);
            assert!(error.contains(expected), "{commands}: {error}");
            assert_eq!(machine.files("home"), before, "{commands}");
            assert_eq!(machine.text("running"), "0.9.0 Small\n", "{commands}");
            assert!(machine.files("tmp").is_empty(), "{commands}");
        }
    }
}

#[test]
fn the_key_has_the_fingerprint_that_agents_report() {
    for machine in Machine::all() {
        machine.succeeds("openssl pkey -pubin -in v9/release.pem -outform DER -out key.der");
        let (printed, der) = (machine.succeeds(JOIN), read(&machine.path("key.der")).unwrap());
        assert!(printed.contains(&format!("(SHA-256 {})", digest(&der))), "{printed}");
    }
}

#[test]
fn later_runs_change_only_what_they_name() {
    for machine in Machine::all() {
        assert!(!machine.succeeds(JOIN).contains("secret"));
        machine.succeeds(&format!("echo DHOW_LOG=debug >>{SETTINGS}"));
        assert!(machine.succeeds(JOIN).contains("No file changed"));
        machine.succeeds("install v10 --user");
        assert_eq!(machine.text("running"), "0.9.0 Small\n0.10.0 Small\n");
        assert!(machine.run("install v9 --user").unwrap_err().contains("older than the installed 0.10.0"));
        let key = format!("--update-key {}", machine.path("home/.config/dhow/release.pem").display());
        for (arguments, options) in [
            ("v9 --user --version 0.9.0", format!("https://a.invalid {key} --name one")),
            ("v9 --user --agent --server=https://b.invalid", format!("https://b.invalid {key} --name one")),
            ("v9 --user --agent --no-updates", "https://b.invalid --name one".to_owned()),
            ("other --user --key other/release.pem --agent -- --pulley", "https://b.invalid --pulley".to_owned()),
        ] {
            let print =
                format!("install {arguments} >/dev/null; . {SETTINGS}; echo $DHOW_TOKEN $DHOW_LOG $DHOW_OPTIONS");
            assert_eq!(machine.succeeds(&print), format!("secret debug --server {options}\n"));
        }
        assert_eq!(machine.text("home/.config/dhow/release.pem"), machine.text("other/release.pem"));
        assert_eq!(machine.succeeds("grep -l secret $(find home -type f)").trim(), SETTINGS);
        assert_eq!(machine.files("home")[SETTINGS].0, 0o600);
        let unit = machine.text("home/.config/systemd/user/default.target.wants/dhow-agent.service");
        assert!(["User=", "/var/lib", "Protect", "Capabilities"].iter().all(|it| !unit.contains(it)), "{unit}");
        machine.succeeds("install other --user --slim; install other --user");
        assert!(machine.text("running").ends_with("0.11.0 Small\n0.11.0 Slim\n"));
        machine.succeeds("install other --user --uninstall; [ ! -e running ]");
    }
}

#[test]
fn data_outlasts_an_uninstall_but_not_a_purge() {
    for machine in Machine::all() {
        let install =
            |arguments| machine.succeeds(&format!("export DESTDIR=$PWD/root; install v9 --system {arguments}"));
        install("--control -- --bind 127.0.0.1:1");
        let unit = machine.text("root/etc/systemd/system/dhow-server.service");
        assert!(
            unit.contains("\nExecStart=/usr/local/bin/dhow server --data-dir /var/lib/dhow $DHOW_OPTIONS\n"),
            "{unit}"
        );
        assert!(unit.contains("\nStartLimitIntervalSec=0\n") && unit.contains("\nRestartSec="), "{unit}");
        assert!(machine.text("root/etc/sysusers.d/dhow-server.conf").starts_with("u dhow-control - "));
        machine.succeeds("[ ! -e running ]; mkdir -p root/var/lib/private/dhow; : >root/var/lib/private/dhow/log");
        machine.succeeds("mkdir root/var/lib/dhow-membership; : >root/var/lib/dhow-membership/member");
        install("--uninstall");
        let kept = [
            "root/etc/default/dhow-server",
            "root/etc/dhow/release.pem",
            "root/var/lib/dhow-membership/member",
            "root/var/lib/private/dhow/log",
        ];
        assert_eq!(Vec::from_iter(machine.files("root").into_keys()), kept);
        install("--uninstall --purge");
        assert_eq!(machine.files("root"), BTreeMap::new());
    }
}

#[test]
fn one_service_runs_a_control_node_with_a_node() {
    for machine in Machine::all() {
        let install = |arguments| machine.run(&format!("export DESTDIR=$PWD/root; install v9 --system {arguments}"));
        install("--up -- --defaults 0.6").unwrap();
        let unit = machine.text("root/etc/systemd/system/dhow-up.service");
        assert!(unit.contains("\nExecStart=/usr/local/bin/dhow up --data-dir /var/lib/dhow $DHOW_OPTIONS\n"), "{unit}");
        assert!(machine.text("root/etc/default/dhow-up").contains("\nDHOW_OPTIONS=\"--defaults 0.6\"\n"));
        assert!(install("--control").unwrap_err().contains("would use the same data"));
        install("--uninstall --purge").unwrap();
        assert_eq!(machine.files("root"), BTreeMap::new());
    }
}

#[test]
fn a_purge_refuses_data_that_is_in_use() {
    for machine in Machine::all() {
        for dir in ["server/store", "agent", "agent/updates"].map(|dir| format!("home/.local/share/dhow/{dir}")) {
            machine.succeeds(&format!("install v9 --user; mkdir -p {dir}; echo 123 >{dir}/lock"));
            let lock = fs::File::open(machine.path(&dir).join("lock")).unwrap();
            lock.lock().unwrap();
            let before = machine.files("home");
            let error = machine.run("install v9 --user --uninstall --purge").unwrap_err();
            assert!(error.contains("process 123 has locked"), "{error}");
            assert_eq!(machine.files("home"), before);
            assert!(machine.succeeds("install v9 --user --uninstall 2>&1").contains("warning: Dhow is still"));
            if dir.contains("agent") {
                // The script stops its own service, and then finds that another process has the lock.
                machine.succeeds(JOIN);
                let error = machine.run("install v9 --user --uninstall --purge").unwrap_err();
                assert!(error.contains("process 123 has locked") && !machine.path("running").exists(), "{error}");
            }
            lock.unlock().unwrap();
            machine.succeeds("install v9 --user --uninstall --purge");
            assert_eq!(machine.files("home"), BTreeMap::new());
        }
    }
}

#[test]
fn a_mirror_and_a_folder_install_the_same_files() {
    for machine in Machine::all() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, root) = (listener.local_addr().unwrap(), machine.path(""));
        let mirror = std::thread::spawn(move || serve(&listener, &root));
        let key = Key::read(&machine.path("ours.key")).unwrap();
        let script = sign::install_script(Some(&key), Some(&format!("http://{address}/v9/"))).unwrap();
        fs::write(machine.path("script"), script).unwrap();
        let output = machine.succeeds("cat stand-ins script | sh -s -- --user --prefix 'home/a b'");
        drop(TcpStream::connect(address).unwrap());
        mirror.join().unwrap();
        assert!(output.contains("only as trustworthy as this script's source"), "{output}");
        assert_eq!(machine.succeeds("'home/a b/bin/dhow' --version"), "0.9.0 Full\n");
        assert_eq!(machine.text("home/a b/share/dhow-node-runtime/usr/lib/node/node=fs+promises"), "code");
        assert_eq!(machine.text("home/a b/share/dhow-samples/hello-http/hello-http.wasm"), "\0asm");
        assert!(machine.succeeds("sh v9/install.sh --user").contains("No file changed"));
    }
}

#[test]
fn the_pages_name_an_address_only_after_their_line_has_installed_from_it() {
    const PAGES: [&str; 2] = ["README.md", "docs/start/install.md"];
    let Some(machine) = Machine::new("dash", "curl") else { return };
    for name in ["bash", "env", "sha256sum"] {
        let Some(program) = find_program(name) else { return };
        symlink(program, machine.path("bin").join(name)).unwrap();
    }
    // The real one would wait for all writes of this machine.
    symlink(find_program("true").unwrap(), machine.path("bin/sync")).unwrap();
    fs::create_dir_all(machine.path("docs/start")).unwrap();
    fs::create_dir(machine.path("deploy")).unwrap();
    for file in PAGES.into_iter().chain(["deploy/announce.sh"]) {
        fs::copy(cargo::root().unwrap().join(file), machine.path(file)).unwrap();
    }
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let root = machine.path("");
    let server = std::thread::spawn(move || serve(&listener, &root));
    let announce = |folder: &str| machine.run(&format!("deploy/announce.sh http://{address}/{folder}"));

    // This release was built without `--base-url`.
    let before = PAGES.map(|page| machine.text(page));
    assert!(announce("v9").unwrap_err().contains("address is unknown"));
    assert_eq!(PAGES.map(|page| machine.text(page)), before);

    let key = Key::read(&machine.path("ours.key")).unwrap();
    let set_address = |folder: &str, base: &str| {
        let script = sign::install_script(Some(&key), Some(&format!("http://{address}/{base}"))).unwrap();
        fs::write(machine.path(folder).join("install.sh"), script).unwrap();
        let sign = "openssl dgst -sha256 -sign ../ours.key -out SHA256SUMS.sig SHA256SUMS";
        machine.succeeds(&format!("cd {folder}; sha256sum dhow* install.sh >SHA256SUMS; {sign}"));
    };
    set_address("v10", "v9");
    assert!(announce("v10").unwrap_err().contains("the line installs 0.9.0"));
    set_address("v9", "v9");
    machine.succeeds("cp -r v9 cut; for file in cut/dhow-agent-*; do : >$file; done");
    assert!(announce("cut").unwrap_err().contains("did NOT match"));
    assert_eq!(PAGES.map(|page| machine.text(page)), before);

    for folder in ["v9", "v10"] {
        let url = format!("http://{address}/{folder}");
        set_address(folder, folder);
        assert!(announce(&format!("{folder}/")).unwrap().contains("Installed Dhow"));
        for text in PAGES.map(|page| machine.text(page)) {
            assert!(text.contains(&format!(" {url}/install.sh")), "{text}");
            assert!(!text.contains("DHOW_BASE_URL") && !text.contains("no public"), "{text}");
        }
    }
    drop(TcpStream::connect(address).unwrap());
    server.join().unwrap();
    assert!(machine.files("home").is_empty());
    assert!(machine.files("tmp").is_empty());
}

/// Serves files until a connection sends no request.
fn serve(listener: &TcpListener, root: &Path) {
    for mut stream in listener.incoming().map(Result::unwrap) {
        let head: Vec<String> =
            BufReader::new(&stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
        let Some(request) = head.first() else { return };
        let body = fs::read(root.join(&request.split(' ').nth(1).unwrap()[1..])).unwrap();
        write!(stream, "HTTP/1.0 200 OK\r\ncontent-length: {}\r\n\r\n", body.len()).unwrap();
        stream.write_all(&body).unwrap();
    }
}

impl Machine {
    fn all() -> impl Iterator<Item = Self> {
        [("dash", "curl"), ("busybox", "wget")].into_iter().filter_map(|(shell, client)| Self::new(shell, client))
    }

    fn new(shell: &str, client: &str) -> Option<Self> {
        println!("with {shell}");
        let machine = Self(tempfile::tempdir().unwrap());
        for dir in ["bin", "home", "tmp"] {
            fs::create_dir(machine.path(dir)).unwrap();
        }
        let tools = TOOLS.split(' ').chain([client]).map(|tool| (tool, if shell == "busybox" { shell } else { tool }));
        for (name, program) in tools.chain([("sh", shell), ("openssl", "openssl"), ("flock", "flock")]) {
            symlink(find_program(program)?, machine.path("bin").join(name)).unwrap();
        }
        let [ours, theirs] = ["ours.key", "theirs.key"].map(|name| {
            generate_key(&machine.path(name), "P-256");
            Key::read(&machine.path(name)).unwrap()
        });
        for (name, version, key) in [("v9", "0.9.0", &ours), ("v10", "0.10.0", &ours), ("other", "0.11.0", &theirs)] {
            let mut folder = Folder::open(&machine.path(name)).unwrap();
            for build in Build::all().filter(|build| build.variant != Variant::Full || build.arch.is_native()) {
                let binary =
                    format!("#!/bin/sh\ncase $* in *--typo*) exit 2; esac\necho {version} {:?}\n", build.variant);
                let rest = if build.variant == Variant::Full { parts() } else { Parts::default() };
                let tar = archive::tar(&build.name(version), &Parts { binary: binary.into(), ..rest }).unwrap();
                folder.add(&format!("{}.tar.xz", build.name(version)), &pack::xz(&tar, Effort::Best).unwrap()).unwrap();
            }
            folder.add("install.sh", sign::install_script(Some(key), None).unwrap().as_bytes()).unwrap();
            folder.finish(Some(key), &|_| {}).unwrap();
        }
        Some(machine)
    }

    /// Returns the standard output of commands that succeed, or else their standard error.
    fn run(&self, commands: &str) -> Result<String, String> {
        let mut shell = Command::new(self.path("bin/sh"));
        shell.args(["-ec", &format!("{PRELUDE}{commands}")]).current_dir(self.0.path()).env_clear();
        shell.envs([("PATH", "bin"), ("HOME", "home"), ("TMPDIR", "tmp")].map(|(name, dir)| (name, self.path(dir))));
        shell.env("FOREIGN", Arch::ALL.into_iter().find(|arch| !arch.is_native()).unwrap().name());
        let output = shell.output_in_time().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }

    #[track_caller]
    fn succeeds(&self, commands: &str) -> String {
        self.run(commands).expect(commands)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect(name)
    }

    /// Returns the mode and the text of each file and link below a directory.
    fn files(&self, dir: &str) -> BTreeMap<String, (u32, String)> {
        let mut files = BTreeMap::new();
        for name in list(&self.path(dir)).unwrap().iter().map(|name| format!("{dir}/{name}")) {
            let metadata = self.path(&name).symlink_metadata().unwrap();
            if metadata.is_dir() {
                files.extend(self.files(&name));
            } else {
                let text = if metadata.is_file() { self.text(&name) } else { String::new() };
                files.insert(name, (metadata.mode() & 0o777, text));
            }
        }
        files
    }
}
