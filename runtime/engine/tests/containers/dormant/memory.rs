//! Counts the heap memory that the engine, the host and the switch keep for each dormant Pod.

use std::alloc::{GlobalAlloc, Layout, System};
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicIsize, Ordering};
use std::time::Duration;
use std::{env, fs};

use dhow_engine::{Container, Io, Program};
use dhow_mesh::Workload;
use dhow_runtime_contract::{ContainerSpec, LogConfig, Scratch};
use dhow_switch::{PodDns, PodIdentity};
use dhow_types::Uid;

use crate::rig::{Net, Rig, load, rig, spec, until};

/// Names the parent's cache of compiled code in the child process that counts.
const CACHE_VARIABLE: &str = "DHOW_TEST_DORMANT_CACHE";
const PODS: u32 = 200;
const POD_BYTES_MAX: isize = 4096;
/// Services in the namespace of the second group of Pods, and the bytes that they may add to each.
const SERVICES: usize = 100;
const LINK_BYTES_MAX: isize = 512;

static IS_COUNTING: AtomicBool = AtomicBool::new(false);
static HELD_BYTES: AtomicIsize = AtomicIsize::new(0);

struct Counting;

#[global_allocator]
static ALLOCATOR: dhow_heap::Allocator<Counting> = dhow_heap::Allocator(Counting);

fn count(size: usize, sign: isize) {
    if IS_COUNTING.load(Ordering::Relaxed) {
        HELD_BYTES.fetch_add(sign * size.next_multiple_of(16) as isize, Ordering::Relaxed);
    }
}

// SAFETY: the system's allocator does the work, and counting does not allocate.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size(), 1);
        // SAFETY: the caller's promises are those that `System` asks for.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size(), 1);
        // SAFETY: as above.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(layout.size(), -1);
        count(size, 1);
        // SAFETY: as above.
        unsafe { System.realloc(pointer, layout, size) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(layout.size(), -1);
        // SAFETY: as above.
        unsafe { System.dealloc(pointer, layout) }
    }
}

/// The count needs a process without other tests, so this test runs itself as a child.
#[tokio::test]
async fn a_dormant_pod_takes_less_than_four_kibibytes() {
    if let Some(cache) = env::var_os(CACHE_VARIABLE) {
        return count_pods(Path::new(&cache)).await;
    }
    let _compiled = load("http").await;
    let name = "dormant::memory::a_dormant_pod_takes_less_than_four_kibibytes";
    let mut child = std::process::Command::new(env::current_exe().unwrap());
    child.args(["--exact", name, "--nocapture"]).env(CACHE_VARIABLE, rig().dir.path().join("cache"));
    let output = tokio::task::spawn_blocking(move || child.output()).await.unwrap().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
}

async fn count_pods(cache: &Path) {
    let rig = Rig::with(|config| (config.workers, config.dormant_after) = (Some(1), Duration::ZERO));
    for entry in fs::read_dir(cache).unwrap().map(Result::unwrap) {
        if entry.file_name().to_string_lossy().starts_with("sha256-http.") {
            fs::copy(entry.path(), rig.dir.path().join("cache").join(entry.file_name())).unwrap();
        }
    }
    let (net, program) = (Net::new(), rig.load("http").await);
    // The first Pod creates what all share.
    let first = start_pod(&rig, &net, &program, 0, 0).await;
    call(&net, 0, &first).await;
    let descriptors = || fs::read_dir("/proc/self/fd").unwrap().count();
    let (descriptors_before, mut containers) = (descriptors(), Vec::with_capacity(2 * PODS as usize));
    IS_COUNTING.store(true, Ordering::Relaxed);
    let each = || HELD_BYTES.load(Ordering::Relaxed) / PODS as isize;

    for number in 1..=PODS {
        containers.push(start_pod(&rig, &net, &program, number, 0).await);
    }
    let never_called = each();
    for (number, container) in (1..).zip(&containers) {
        call(&net, number, container).await;
    }
    let called = each();
    for number in PODS + 1..=2 * PODS {
        containers.push(start_pod(&rig, &net, &program, number, SERVICES).await);
    }
    let with_links = each() - called;
    let counts = format!("never called: {never_called}; called: {called}; with {SERVICES} Services: {with_links}");
    assert!(never_called.max(called) < POD_BYTES_MAX && with_links < POD_BYTES_MAX + LINK_BYTES_MAX, "{counts}");
    assert!(never_called > 1024, "the allocator does not count: {counts}");
    assert_eq!(rig.engine.dormant_containers(), containers.len() + 1);
    assert_eq!(descriptors(), descriptors_before);
}

fn address(number: u32) -> IpAddr {
    Ipv4Addr::from_bits(0x0a40_0002 + number).into()
}

async fn call(net: &Net, number: u32, container: &Container) {
    assert_eq!(net.request(&format!("{}:8080", address(number)), "/", "").await.0, 200);
    until(|| container.is_dormant()).await;
}

/// Starts a replica of a Deployment with the files and variables that an agent gives it.
async fn start_pod(rig: &Rig, net: &Net, program: &Program, number: u32, services: usize) -> Container {
    let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let (uid, name) =
        (Uid::new(format!("{number:08x}-1c2d-4e5f-8a9b-0c1d2e3f4a5b")), format!("shop-5d8f7c9b64-{number:05}"));
    let (namespace, service_account) = ("default".to_owned(), "default".to_owned());
    let pod = net.switch.add_pod(PodIdentity {
        uid: uid.clone(),
        namespace: namespace.clone(),
        name: name.clone(),
        ips: address(number).into(),
        hostname: name.clone(),
        service_account: service_account.clone(),
    });
    pod.set_dns(PodDns::default());
    let labels = vec![pair("app", "shop"), pair("pod-template-hash", "5d8f7c9b64")];
    let workload =
        Workload { namespace, name: "shop".to_owned(), service_account, labels: labels.clone(), ports: Vec::new() };
    net.switch.set_workload(&uid, workload);

    let own = rig.dir.path().join(format!("pods/{uid}/containers/main/0"));
    let hosts =
        format!("# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n::1\tlocalhost\n{}\t{name}\n", pod.ip());
    let etc = vec![pair("hosts", &hosts), pair("hostname", &name), pair("resolv.conf", &pod.resolv_conf())];
    let scratch = [("/etc", etc), ("/dev", vec![pair("termination-log", "")]), ("/tmp", Vec::new()), ("/", Vec::new())]
        .map(|(guest, files)| {
            let host = own.join(format!("={}", guest.replace('/', "%2F")));
            Scratch { host, guest: guest.to_owned(), files, read_only: false }
        });
    let links = |service: String| {
        [
            ("PORT", "tcp://10.43.0.1:443"),
            ("PORT_443_TCP", "tcp://10.43.0.1:443"),
            ("PORT_443_TCP_ADDR", "10.43.0.1"),
            ("PORT_443_TCP_PORT", "443"),
            ("PORT_443_TCP_PROTO", "tcp"),
            ("SERVICE_HOST", "10.43.0.1"),
            ("SERVICE_PORT", "443"),
        ]
        .map(|(suffix, value)| pair(&format!("{service}_{suffix}"), value))
    };
    let services = (0..services).map(|service| format!("APP_{service}")).chain(["KUBERNETES".to_owned()]);
    let spec = ContainerSpec {
        env: [pair("HOSTNAME", &name)].into_iter().chain(services.flat_map(links)).collect(),
        scratch: scratch.into(),
        api_access: Some("/var/run/secrets/kubernetes.io/serviceaccount".to_owned()),
        stores: Some(own.join("stores")),
        http_ports: vec![8080],
        labels,
        ..spec(&["shop"])
    };
    let path = rig.dir.path().join(format!("logs/00/default_{name}_{uid}_main.0.log"));
    let container = rig.engine.start(program, spec, Io::Log(LogConfig { path, max_bytes: 1 << 20, max_files: 2 }), pod);
    container.running().await.unwrap();
    container
}
