//! The node's counted interfaces as extended resources: what it advertises, and which Pods hold them.
//!
//! The scheduler's count is not enough, because a Pod can name its node, and a force-deleted one still runs for a moment.
//! The modules below offer GPIO lines and I²C devices as such interfaces.

pub(crate) mod devices;
mod fault;
pub(crate) mod gpio;
pub(crate) mod i2c;
mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dhow_agent::k8s::Pod;
use dhow_agent::spec;
use dhow_api::validate;
use dhow_engine::{Engine, HostInterface, Interface, PodLease, SERIAL_RESOURCE_PREFIX};
use dhow_files::Access;
use dhow_types::Uid;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};

/// The file in the data directory that lists every resource that this node has advertised.
const ADVERTISED_FILE: &str = "advertised-resources";
/// Maximum time that a Pod waits for another to release a resource. Then its start fails, and is retried.
const RELEASE_MAX: Duration = Duration::from_secs(2);
/// The prefix of each resource that only an agent's option provides, with the kind of hardware and that option.
const OWN_RESOURCES: [(&str, &str, &str); 3] = [
    (SERIAL_RESOURCE_PREFIX, "serial port", "--serial-port"),
    (gpio::RESOURCE_PREFIX, "GPIO line", "--gpio-line"),
    (i2c::RESOURCE_PREFIX, "I2C device", "--i2c-device"),
];

/// A Pod's units and the state that interfaces keep for it, from the start of its first container until its sandbox is
/// removed.
pub(crate) type Allocation = OnceCell<Option<PodLease>>;

/// The node's extended resources.
#[derive(Debug)]
pub(crate) struct Hardware(BTreeMap<String, Arc<Pool>>);

/// The units of one resource.
#[derive(Debug)]
struct Pool {
    count: u16,
    /// Has no more permits than `free` has numbers.
    permits: Arc<Semaphore>,
    free: Mutex<BTreeSet<u16>>,
}

/// Units of one resource, which are released when this is dropped.
#[derive(Debug)]
struct Units {
    resource: String,
    numbers: Vec<u16>,
    pool: Arc<Pool>,
    _permit: OwnedSemaphorePermit,
}

impl Drop for Units {
    fn drop(&mut self) {
        self.pool.free.lock().extend(&self.numbers);
    }
}

impl Hardware {
    /// Collects the resources of these interfaces. Fails if an interface or a resource is invalid or given twice.
    pub(crate) fn new(interfaces: &[HostInterface]) -> Result<Self, String> {
        let interfaces: Vec<Interface> = interfaces.iter().cloned().map(Interface::from).collect();
        dhow_engine::check_interfaces(&interfaces)?;
        let mut resources = BTreeMap::new();
        for (name, count) in interfaces.iter().flat_map(Interface::counts) {
            check_name(name)?;
            #[expect(clippy::disallowed_methods, reason = "the scheduler and quotas assign these devices")]
            let permits = Arc::new(Semaphore::new(count.into()));
            let pool = Pool { count, permits, free: Mutex::new((0..count).collect()) };
            if resources.insert(name.to_owned(), Arc::new(pool)).is_some() {
                return Err(format!("the resource `{name}` is configured twice"));
            }
        }
        Ok(Self(resources))
    }

    /// Returns the counts for the Node's status, with `None` for resources that an earlier start advertised. The status is
    /// patched, so that resources which an administrator has added stay.
    pub(crate) fn advertise(&self, data_dir: &Path) -> BTreeMap<String, Option<u16>> {
        let path = data_dir.join(ADVERTISED_FILE);
        let saved = dhow_files::mirrored::read_text(&path).unwrap_or_default();
        let former: BTreeSet<&str> = saved.lines().filter(|name| check_name(name).is_ok()).collect();
        let mut all: BTreeMap<_, _> = former.iter().map(|name| ((*name).to_owned(), None)).collect();
        all.extend(self.0.iter().map(|(name, pool)| (name.clone(), Some(pool.count))));
        if all.len() > former.len() {
            let lines: String = all.keys().flat_map(|name| [name.as_str(), "\n"]).collect();
            if let Err(error) = dhow_files::mirrored::write(&path, lines.as_bytes(), Access::Public) {
                tracing::warn!(%error, "saving the names of the node's resources failed");
            }
        }
        all
    }

    /// Gives a Pod its units, and tells the interfaces. The units are released after the interfaces have cleaned up.
    pub(crate) async fn admit(&self, engine: &Engine, uid: &Uid, pod: &Pod) -> Result<Option<PodLease>, String> {
        let held = self.allocate(pod).await?;
        let numbers =
            held.iter().flat_map(|units| units.numbers.iter().map(|number| (units.resource.clone(), *number)));
        Ok(engine.scopes().open(uid, numbers.collect(), Box::new(held)))
    }

    /// Takes all units that a Pod requests, or none. Resources that this agent does not provide are not counted, except
    /// for Dhow's own.
    async fn allocate(&self, pod: &Pod) -> Result<Vec<Units>, String> {
        let mut units = Vec::new();
        for (name, wanted) in spec::extended_requests(pod) {
            let Some(pool) = self.0.get(&name) else {
                for (prefix, kind, option) in OWN_RESOURCES {
                    if let Some(device) = name.strip_prefix(prefix) {
                        return Err(format!("this node has no {kind} `{device}`; see its {option}"));
                    }
                }
                continue;
            };
            let count = pool.count;
            let Some(wanted) = u16::try_from(wanted).ok().filter(|wanted| *wanted <= count) else {
                return Err(format!("the Pod requests {wanted} of `{name}`, but this node has {count}"));
            };
            let taken = tokio::time::timeout(RELEASE_MAX, pool.permits.clone().acquire_many_owned(wanted.into())).await;
            let in_use = |_| format!("`{name}` is in use by other Pods: requested {wanted}, capacity {count}");
            let _permit = taken.map_err(in_use)?.expect("the semaphore is never closed");
            let mut free = pool.free.lock();
            let numbers = (0..wanted).filter_map(|_| free.pop_first()).collect();
            units.push(Units { resource: name, numbers, pool: pool.clone(), _permit });
        }
        Ok(units)
    }
}

fn check_name(name: &str) -> Result<(), String> {
    let is_extended = name.contains('/') && !name.contains("kubernetes.io/");
    let form = (!is_extended).then(|| "it must have the form DOMAIN/NAME, outside kubernetes.io".to_owned());
    match form.or_else(|| validate::qualified_name(name).into_iter().next()) {
        Some(fault) => Err(format!("`{name}` is not a valid resource name: {fault}")),
        None => Ok(()),
    }
}

/// Parses a serial port, `NAME=DEVICE`. The device may be absent.
pub fn parse_serial_port(text: &str) -> Result<HostInterface, String> {
    let (name, path) = text.split_once('=').ok_or("a serial port must have the form NAME=DEVICE")?;
    check_name(&format!("{SERIAL_RESOURCE_PREFIX}{name}"))?;
    Ok(HostInterface::serial_port(name, device_path(path, "/dev/ttyUSB0")?))
}

/// Checks the path of a device, which may be absent.
fn device_path(path: &str, example: &str) -> Result<PathBuf, String> {
    let is_other_file = std::fs::metadata(path).is_ok_and(|found| !found.file_type().is_char_device());
    if !Path::new(path).is_absolute() || is_other_file {
        return Err(format!("`{path}` is not the absolute path of a character device, such as {example}"));
    }
    Ok(path.into())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn hardware(resources: &[(&str, u16)]) -> Result<Hardware, String> {
        let counted = resources.iter().map(|(name, count)| HostInterface::new("a:b/c").resource(*name, *count));
        Hardware::new(&counted.chain([HostInterface::new("a:b/uncounted")]).collect::<Vec<_>>())
    }

    #[test]
    fn invalid_settings_are_refused() {
        for (text, part) in [
            ("/dev/ttyUSB0", "NAME=DEVICE"),
            ("=/dev/ttyUSB0", "not a valid resource name"),
            ("a/b=/dev/ttyUSB0", "not a valid resource name"),
            ("meter=ttyUSB0", "absolute path"),
            ("meter=/", "character device"),
        ] {
            assert!(parse_serial_port(text).unwrap_err().contains(part), "{text}");
        }
        let absent = parse_serial_port("meter=/no/such/device").unwrap();
        assert_eq!(absent.counted_as(), Some(("serial.dhow.dev/meter", 1)));
        for name in ["cpu", "kubernetes.io/pump", "a.b/two words"] {
            assert!(hardware(&[(name, 1)]).unwrap_err().contains("not a valid resource name"), "{name}");
        }
        assert!(Hardware::new(&[absent.clone(), absent]).unwrap_err().contains("twice"));
    }

    #[test]
    fn a_former_resource_is_withdrawn() {
        let dir = tempfile::tempdir().unwrap();
        let advertised = |resources: &[(&str, u16)]| json!(hardware(resources).unwrap().advertise(dir.path()));
        assert_eq!(advertised(&[]), json!({}));
        assert!(!dir.path().join(ADVERTISED_FILE).exists());
        assert_eq!(advertised(&[("a.b/pump", 2)]), json!({"a.b/pump": 2}));
        assert_eq!(advertised(&[("a.b/fan", 1)]), json!({"a.b/fan": 1, "a.b/pump": null}));
        std::fs::write(dir.path().join(ADVERTISED_FILE), "cpu\n\0\na.b/fan").unwrap();
        assert_eq!(advertised(&[]), json!({"a.b/fan": null, "a.b/pump": null}), "the copy stands in");
        std::fs::write(dir.path().join(ADVERTISED_FILE), "cpu\n?\na.b/fan").unwrap();
        assert_eq!(advertised(&[]), json!({"a.b/fan": null}));
    }

    #[tokio::test(start_paused = true)]
    async fn pods_get_no_more_units_than_the_node_has() {
        let hardware = hardware(&[("a.b/fan", 1), ("a.b/pump", 2)]).unwrap();
        let allocate = async |requests: Value| {
            let container = json!({"name": "c", "resources": {"requests": requests}});
            let pod = json!({"metadata": {}, "spec": {"initContainers": [container], "containers": [container]}});
            hardware.allocate(&serde_json::from_value(pod).unwrap()).await
        };
        let first = allocate(json!({"a.b/pump": "1", "a.b/added-by-hand": "5"})).await.unwrap();
        for (requests, part) in [
            (json!({"a.b/fan": "1", "a.b/pump": "2"}), "`a.b/pump` is in use"),
            (json!({"a.b/pump": "65537"}), "but this node has 2"),
            (json!({"serial.dhow.dev/meter": "1"}), "no serial port `meter`"),
            (json!({"gpio.dhow.dev/door": "1"}), "no GPIO line `door`; see its --gpio-line"),
        ] {
            assert!(allocate(requests).await.unwrap_err().contains(part), "{part}");
        }
        let second = allocate(json!({"a.b/pump": "1"})).await.unwrap();
        assert_eq!([&first[0].numbers, &second[0].numbers], [&[0], &[1]]);
        drop((first, second));
        assert_eq!(allocate(json!({"a.b/fan": "1", "a.b/pump": "2"})).await.unwrap()[1].numbers, [0, 1]);
    }
}
