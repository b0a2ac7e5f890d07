//! Upgrades and restarts services under load. The upgrade installs the new release's package again, which replaces its binary.

use std::io::{self, Write as _};
use std::net::TcpStream;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use crate::guides::VISITS;
use crate::machine::{Machine, Method, Network, insist};

const UPGRADE: &str = "dpkg -i $RELEASE/dhow_*_$(dpkg --print-architecture).deb";
const FIND_CODE: &str = "find /var/lib/dhow* -path '*/compiled/*' -type f -size +10k";
const INGRESS: &str = "dhow apply -f - <<EOF
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: visits},
  spec: {defaultBackend: {service: {name: visits, port: {number: 80}}}}}
EOF";

#[test]
fn an_upgrade_of_the_only_machine_fails_no_request() {
    let network = Network::create();
    let machine = network.add_machine(10);
    machine.install_new(Method::Package, "--up");
    machine.run(r#"echo 'DHOW_OPTIONS="--bind 192.168.1.10:6443"' >/etc/default/dhow-up; systemctl start dhow-up"#);
    deploy(&machine);
    check_restarts(&network, &machine, "up", "192.168.1.10");
}

#[test]
fn an_upgrade_of_an_agent_with_a_starter_fails_no_request() {
    let network = Network::create();
    let [control, device] = [10, 20].map(|number| network.add_machine(number));
    control.install_new(Method::Package, "--control");
    device.install_new(Method::Package, "--agent");
    control.run(
        r#"echo 'DHOW_OPTIONS="--bind 192.168.1.10:6443"' >/etc/default/dhow-server; systemctl start dhow-server"#,
    );
    let token = control.until("dhow token create --agent");
    device.run(&format!(
        r#"openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 | openssl pkey -pubout >/etc/key.pem
        options='--server https://192.168.1.10:6443 --update-key /etc/key.pem'
        printf '%s\n' "DHOW_OPTIONS=\"$options\"" DHOW_TOKEN={token} >/etc/default/dhow-agent
        systemctl start dhow-agent"#
    ));
    deploy(&control);
    check_restarts(&network, &device, "agent", "192.168.1.20");
}

fn deploy(control: &Machine) {
    let objects = VISITS.replace("CLASS", "local").replace("PORT", "30080");
    control.until("dhow push /run/shared/visits.wasm visits:1");
    control.run(&format!("echo '{objects}' | dhow apply -f -; {INGRESS}"));
}

fn check_restarts(network: &Network, machine: &Machine, role: &str, ip: &str) {
    let addresses = [80, 30080].map(|port| format!("{ip}:{port}"));
    let until_served = || {
        for address in &addresses {
            insist(address, || network.hub.enter(|| visit(address)).unwrap().map(|_| String::new()));
        }
    };
    until_served();
    // Another Wasmtime could not use the code either.
    machine.run(&format!(
        "{FIND_CODE} -delete; mkdir /etc/systemd/system/dhow-{role}.service.d; cd /etc/systemd/system/dhow-{role}.service.d
        printf '[Service]\\nExecStopPost=+touch /proc/1/root/run/stopped\\n' >mark.conf"
    ));
    let process = || machine.run(&format!("state {role} MainPID"));
    for commands in [UPGRADE, &format!("systemctl restart dhow-{role}")] {
        let before = process();
        let visits = thread::scope(|scope| {
            let (working, ended) = mpsc::channel();
            let load = scope.spawn(|| network.hub.enter(|| visit_until(ended, &addresses)).unwrap());
            machine.run(commands);
            until_served();
            drop(working);
            load.join().unwrap()
        });
        let waits: Vec<Duration> = visits.into_iter().collect::<Result<_, _>>().unwrap();
        println!("{} requests, of which the slowest took {:?}", waits.len(), waits.iter().max().unwrap());
        assert_ne!(process(), before);
        assert_ne!(machine.run(&format!("{FIND_CODE} ! -newer /run/stopped")), "", "the code was compiled too late");
        machine.until(&format!("[ $(state {role} NFileDescriptorStore) = 0 ]"));
    }
}

/// Sends ten requests a second to each address, until the sender is dropped.
fn visit_until(ended: mpsc::Receiver<()>, addresses: &[String]) -> Vec<Result<Duration, String>> {
    thread::scope(|scope| {
        let mut requests = Vec::new();
        while ended.recv_timeout(Duration::from_millis(100)) == Err(RecvTimeoutError::Timeout) {
            requests.extend(addresses.iter().map(|address| scope.spawn(|| visit(address))));
        }
        requests.into_iter().map(|request| request.join().unwrap()).collect()
    })
}

/// Returns the time that a successful request took.
fn visit(address: &str) -> Result<Duration, String> {
    let began = Instant::now();
    let exchange = || {
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(Duration::from_secs(90)))?;
        stream.write_all(b"GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n")?;
        io::read_to_string(stream)
    };
    match exchange() {
        Ok(response) if response.starts_with("HTTP/1.1 200") => Ok(began.elapsed()),
        other => Err(format!("{address}: {other:?}")),
    }
}
