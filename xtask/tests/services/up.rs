//! Grows the README's cluster into a safe one by the guides, kills each machine in turn, and restores it on a new one.

use std::net::{Shutdown, TcpListener, TcpStream};
use std::time::Duration;
use std::{fs, io, thread};

use dhow_testing::Seaweed;

use crate::guides::{GROW, SEVERAL_MACHINES, VISITS};
use crate::machine::{Machine, Method, Network, insist};
use crate::manual::Manual;

const PAGES: [&str; 4] = ["operate/backup", "operate/high-availability", "operate/monitoring", "operate/users"];
const ADDRESSES: [u8; 3] = [10, 20, 30];
const S3: &str = "192.168.1.1:9000";
/// Most of the time for which `DhowProblem` is pending.
const PENDING: Duration = Duration::from_secs(170);

const HTTPS: &str = "
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=visits.example.com -addext subjectAltName=DNS:visits.example.com -keyout key -out crt
kubectl create secret tls visits --cert=crt --key=key
kubectl create ingress visits --rule 'visits.example.com/*=visits:80,tls=visits'";

#[test]
fn a_new_cluster_grows_into_a_safe_one() {
    grow("dhow up -d --defaults 0.6", "dhow", Method::Script);
}

#[test]
fn a_cluster_of_0_5_grows_into_a_safe_one() {
    grow("dhow-0.5 up -d", "dhow-0.5", Method::Package);
}

fn until_healthy(machine: &Machine) {
    machine.until("[ $(dhow member list | grep -vE 'unreachable|unhealthy' | grep -cE 'leader|voter') = 3 ]");
    machine.until("[ $(kubectl get nodes | grep -c ' Ready') = 3 ]; dhow volume list | grep 'in sync'");
}

/// Starts SeaweedFS, which listens on the hub's loopback address, and forwards [`S3`] to it.
fn start_s3(network: &Network, dir: &std::path::Path) -> Seaweed {
    let start = || {
        let (s3, listener) = (Seaweed::start(dir).unwrap(), TcpListener::bind(S3).unwrap());
        let address = s3.url().split('/').nth(2).unwrap().to_owned();
        let copy = |mut from: TcpStream, mut to: TcpStream| {
            thread::spawn(move || io::copy(&mut from, &mut to).and_then(|_| to.shutdown(Shutdown::Write)));
        };
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let server = TcpStream::connect(&address).unwrap();
                copy(client.try_clone().unwrap(), server.try_clone().unwrap());
                copy(server, client);
            }
        });
        s3
    };
    network.hub.enter(start).unwrap()
}

fn grow(up: &str, dhow: &str, method: Method) {
    let (network, manual, dir) = (Network::create(), Manual::of(&PAGES, "dhow-up"), tempfile::tempdir().unwrap());
    let visit = |number: u8| -> u32 {
        network.get(&format!("https://192.168.1.{number}/")).trim_start_matches("visit ").parse().unwrap()
    };
    let (mut machines, spare) = (ADDRESSES.map(|number| network.add_machine(number)), network.add_machine(40));
    machines.iter().chain([&spare]).for_each(|machine| machine.install_new(method, "--up"));
    let (first, objects) = (&machines[0], VISITS.replace("CLASS", "replicated").replace("PORT", "30080"));
    first.run(&format!(
        "export KUBECONFIG=~/.local/share/dhow/dhow.kubeconfig; {up} --bind 192.168.1.10:6443
        {dhow} push /run/shared/visits.wasm visits:1; kubectl create configmap early
        {dhow} down; mv -T ~/.local/share/dhow /var/lib/dhow"
    ));
    first.run(manual.block(GROW, 0));
    for number in [2, 3] {
        let [add, start] = [1, 2].map(|at| manual.block(GROW, at).replace("control-2", &format!("control-{number}")));
        let printed = first.until(&format!("{{ {add} }} 2>&1"));
        let token = printed.split_whitespace().skip_while(|word| *word != "--token").nth(1).expect(&printed);
        machines[number - 1].run(&start.replace("1.20:", &format!("1.{number}0:")).replace("TOKEN", token));
    }
    first.until("[ $(kubectl get nodes -l node-restriction.kubernetes.io/storage | grep -c ' Ready') = 3 ]");
    first.run(&format!("echo '{objects}' | kubectl apply -f -; {HTTPS}"));
    let mut last = visit(10);

    first.run(manual.block("Add a user", 0));
    first.run("export KUBECONFIG=jane.kubeconfig; dhow push /run/shared/visits.wasm shop/web:1; dhow run web --image shop/web:1");
    first.refuses("KUBECONFIG=jane.kubeconfig kubectl get pods -n default", "forbidden");

    // Prometheus runs on the spare machine, where the API's name has all three addresses.
    fs::copy(first.home().join("../dhow/dhow.kubeconfig"), spare.home().join("admin")).unwrap();
    let hosts = ADDRESSES.map(|number| format!("192.168.1.{number} api.example.com\n")).concat();
    let set_up = manual.block("Set up Prometheus", 0).replace("control.example.com", "api.example.com");
    spare.run(&format!(
        "echo '{hosts}' >>/etc/hosts; cp /run/shared/monitoring/* .; export KUBECONFIG=admin
        {}",
        set_up.replace("\nprometheus ", "\nsystemd-run --same-dir /run/shared/prometheus ")
    ));

    for (lost, member) in [(0, ".*"), (1, "control-2"), (2, "control-3")] {
        let others = [(lost + 1) % 3, (lost + 2) % 3];
        until_healthy(&machines[others[0]]);
        machines[lost].kill();
        for other in others {
            let count = visit(ADDRESSES[other]);
            assert!(count > last);
            last = count;
        }
        thread::sleep(PENDING);
        let labels = format!("alertstate='firing',code='ControlNodeUnreachable',name=~'{member}'");
        let query = format!("http://192.168.1.40:9090/api/v1/query?query=ALERTS{{{labels}}}");
        insist(&query, || Some(network.get(&query)).filter(|it| it.contains("DhowProblem")).ok_or_else(String::new));
        machines[lost].reboot();
    }

    until_healthy(&machines[0]);
    let s3 = start_s3(&network, &dir.path().join("s3"));
    let (id, secret) = (Seaweed::ACCESS_KEY, Seaweed::SECRET_KEY);
    let upload = manual
        .block("Upload backups to S3", 0)
        .replace("https://s3.example.com/BUCKET", &format!("http://{S3}/backups"));
    machines[0].run(&upload.replace("=KEY_ID", &format!("={id}")).replace("KEY_SECRET", secret));
    let key = insist("the first upload", || {
        let mut keys = network.hub.enter(|| s3.keys()).unwrap().into_iter();
        keys.find(|key| key.ends_with(".dhow-backup")).ok_or_else(String::new)
    });
    machines.iter_mut().for_each(Machine::kill);

    let restore = |commands: &str| {
        let commands = commands.replace("cluster.dhow-backup", &format!("http://{S3}/backups/{key}"));
        format!("export AWS_ACCESS_KEY_ID={id} AWS_SECRET_ACCESS_KEY={secret}\n{commands}")
    };
    spare.run(&restore(manual.block(SEVERAL_MACHINES, 0)));
    spare
        .run("grep -q 192.168.1.20:6443 /var/lib/dhow/config.yaml.control-2; ! grep token /var/lib/dhow/config.yaml.*");
    spare.until("kubectl get node dhow-1 -o wide | grep ' Ready.*192.168.1.40'");
    spare.run("dhow node remove control-2; dhow node remove control-3; kubectl get configmap early");
    spare.until(&restore("dhow restore cluster.dhow-backup --volumes --node dhow-1"));
    assert_eq!(visit(40), last + 1);
    spare.until("kubectl -n shop rollout status deployment/web --timeout 5s");
}
