//! The shops' forwarders: the template `gateway`, changed as "Forward sensor readings" says, and their certificates.

use anyhow::{Context as _, ensure};
use dhow_testing::output;
use serde_json::json;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

use super::host::{ROUTER, Shop};
use super::testbed::Testbed;
use crate::cargo;

/// The chart's values for the release `gateway`, in the run's directory.
pub(super) const VALUES: &str = "gateway.json";

const PROGRAM: &str = "target/wasm32-wasip2/release/app.wasm";

/// The guide's changes to the DaemonSet, and then those for the chart and for [`PROBE`].
const DAEMON_SET_EDITS: [(&str, &str); 4] = [
    ("# nodeSelector: {role: gateway}", "nodeSelector: {gateway: 'true'}"),
    ("# - {name: ", "- {name: "),
    ("optional: true", ""),
    ("image: gateway\n", "image: {{ .Values.image }}\n          ports: [{containerPort: 8080, hostPort: 8083}]\n"),
];

/// A component through which a client sees that the gateway stores messages without an uplink.
const PROBE: &str = r#"
[[trigger.http]]
component = "probe"
route = "/stored"
[component.probe]
source = "chain.wasm"
sqlite_databases = ["outbox"]
"#;

/// A trigger that gets no messages. A reading that reached it would arrive with the wrong device's name.
const ALARMS: &str = r#"[[trigger.mqtt]]
component = "alarms"
topic = "alarms/#"
qos = "1"
[component.alarms]
source = "target/wasm32-wasip2/release/app.wasm"
sqlite_databases = ["outbox"]
variables = { device = "alarms", outbox_mib = "{{ outbox_mib }}" }
"#;

/// The MQTT triggers of a release.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Triggers {
    Readings,
    AlarmsAndReadings,
}

/// A shop's own CA, and the certificates of its broker and its gateway. Another shop's broker would refuse them.
pub(super) struct Certificates(TempDir);

impl Certificates {
    /// They are valid from 1970 and for a century, so that no `clock` event matters.
    pub(super) fn create(shop: Shop) -> anyhow::Result<Self> {
        let dir = tempfile::Builder::new().prefix("dhow-server-").tempdir()?;
        let signed = "-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE";
        for (name, options) in [
            ("ca", format!("-subj /CN={shop}")),
            ("broker", format!("-subj /CN=broker {signed} -addext subjectAltName=IP:{ROUTER}")),
            ("tls", format!("-subj /CN={} {signed}", shop.devices()[0])),
        ] {
            let mut openssl = Command::new("openssl");
            openssl.env("LD_PRELOAD", dhow_testing::find_faketime()?).env("FAKETIME", "1970-01-01 00:00:00");
            let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 36500";
            let line = format!("{request} -keyout {name}.key -out {name}.crt {options}");
            output(openssl.env("TZ", "UTC").current_dir(&dir).args(line.split(' ')), "")
                .context("running `openssl`")?;
        }
        // The broker does not run as root.
        for name in [".", "ca.crt", "broker.crt", "broker.key"] {
            fs::set_permissions(dir.path().join(name), Permissions::from_mode(0o755))?;
        }
        Ok(Self(dir))
    }

    /// Returns Mosquitto's settings for a listener that requires the gateway's certificate.
    pub(super) fn listener(&self) -> String {
        let dir = self.0.path().display();
        format!(
            "listener 8883 {ROUTER}\nrequire_certificate true\nuse_identity_as_username true\n\
             cafile {dir}/ca.crt\ncertfile {dir}/broker.crt\nkeyfile {dir}/broker.key"
        )
    }

    fn secret(&self) -> anyhow::Result<serde_json::Value> {
        let read = |name| fs::read_to_string(self.0.path().join(name));
        Ok(json!({"ca.crt": read("ca.crt")?, "tls.crt": read("tls.crt")?, "tls.key": read("tls.key")?}))
    }
}

impl Testbed {
    /// A run that starts with an earlier release has none, because the template needs the features of this one.
    pub(super) fn has_gateways(&self) -> bool {
        !self.shops.is_empty() && self.releases.first.version == self.releases.tested.version
    }

    /// Creates and builds the project, and writes [`VALUES`]. Cargo may need its registry, so this runs outside the hub.
    pub(super) fn build_gateway(&self) -> anyhow::Result<()> {
        let dhow = |directory: &Path, line: &str| {
            let mut command = cargo::command(&self.releases.tested.path)?;
            output(command.current_dir(directory).args(line.split(' ')), "")
                .with_context(|| format!("running `dhow {line}`"))
        };
        dhow(&self.dir, "new gateway --lang rust --template gateway")?;
        // The templates' tests keep the compiled dependencies there.
        let (project, shared) = (self.dir.join("gateway"), cargo::target_dir()?.join("tmp/templates"));
        fs::create_dir_all(&shared)?;
        symlink(shared, project.join("target"))?;
        dhow(&project, "build")?;
        // A later build there must not change this run's program.
        let program = fs::read(project.join(PROGRAM))?;
        fs::remove_file(project.join("target"))?;
        fs::create_dir_all(project.join(PROGRAM).with_file_name(""))?;
        fs::write(project.join(PROGRAM), program)?;
        fs::copy(cargo::root()?.join("tests/guests/chain.wasm"), project.join("chain.wasm"))?;
        fs::rename(project.join("spin.toml"), project.join("spin.toml.orig"))?;

        let mut secrets = serde_json::Map::new();
        for (shop, certificates) in &self.certificates {
            secrets.insert(shop.devices()[0].to_string(), certificates.secret()?);
        }
        let daemon_set = edited(&project.join("k8s/daemonset.yaml"), &DAEMON_SET_EDITS)?;
        Ok(fs::write(self.dir.join(VALUES), json!({"daemonSet": daemon_set, "certificates": secrets}).to_string())?)
    }

    /// Pushes `gateway:VERSION`. It forwards every 3 s, so that clients and checks wait less.
    pub(super) fn push_gateway(&self, version: u32, triggers: Triggers) -> anyhow::Result<()> {
        let first = if triggers == Triggers::AlarmsAndReadings { ALARMS } else { "" };
        let edits = [
            ("*/10 ", "*/3 "),
            ("[[trigger.mqtt]]", &format!("{first}[[trigger.mqtt]]")),
            ("[component.gateway]", &format!("[component.gateway]\nenvironment.VERSION = '{version}'")),
        ];
        let manifest = edited(&self.dir.join("gateway/spin.toml.orig"), &edits)?;
        fs::write(self.dir.join("gateway/spin.toml"), manifest + PROBE)?;
        self.api.run(&format!("dhow push gateway gateway:{version}")).map(drop)
    }
}

/// Returns the text of a file, with each of the texts replaced.
fn edited(file: &Path, edits: &[(&str, &str)]) -> anyhow::Result<String> {
    edits.iter().try_fold(fs::read_to_string(file)?, |text, (from, to)| {
        ensure!(text.contains(from), "the template's `{}` lacks `{from}`", file.display());
        Ok(text.replace(from, to))
    })
}
