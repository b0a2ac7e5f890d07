//! Grows the README's cluster to three machines by the guides, kills each in turn, and restores it on a new one.

use std::fs;

use crate::guides::{BACKUP, GROW, SEVERAL_MACHINES, VISITS};
use crate::machine::{Machine, Method, Network};
use crate::manual::Manual;

const HTTPS: &str = "
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=visits.example.com -addext subjectAltName=DNS:visits.example.com -keyout key -out crt
kubectl create secret tls visits --cert=crt --key=key
kubectl create ingress visits --rule 'visits.example.com/*=visits:80,tls=visits'";

fn until_healthy(machine: &Machine) {
    machine.until("[ $(dhow member list | grep -vE 'unreachable|unhealthy' | grep -cE 'leader|voter') = 3 ]");
    machine.until("[ $(kubectl get nodes | grep -c ' Ready') = 3 ]; dhow volume list | grep 'in sync'");
}

#[test]
fn three_machines_outlast_each_and_are_restored() {
    let (network, manual) = (Network::create(), Manual::read("dhow-up"));
    let visit = |number: u8| -> u32 {
        network.get(&format!("https://192.168.1.{number}/")).trim_start_matches("visit ").parse().unwrap()
    };
    let mut machines = [10, 20, 30].map(|number| network.add_machine(number));
    machines.iter().for_each(|machine| machine.install_new(Method::Script, "--up"));
    let first = &machines[0];
    first.run(
        "unset KUBECONFIG; dhow up -d --defaults 0.6 --bind 192.168.1.10:6443
        dhow push /run/shared/visits.wasm visits:1; dhow down; mv -T ~/.local/share/dhow /var/lib/dhow",
    );
    first.run(manual.block(GROW, 0));
    for number in [2, 3] {
        let [add, start] = [1, 2].map(|at| manual.block(GROW, at).replace("control-2", &format!("control-{number}")));
        let printed = first.until(&format!("{{ {add} }} 2>&1"));
        let token = printed.split_whitespace().skip_while(|word| *word != "--token").nth(1).expect(&printed);
        machines[number - 1].run(&start.replace("1.20:", &format!("1.{number}0:")).replace("TOKEN", token));
    }
    first.until("[ $(kubectl get nodes -l node-restriction.kubernetes.io/storage | grep -c ' Ready') = 3 ]");
    let objects = VISITS.replace("CLASS", "replicated").replace("PORT", "30080");
    first.run(&format!("echo '{objects}' | kubectl apply -f -; {HTTPS}"));

    let mut last = visit(10);
    for lost in 0..3 {
        let others = [(lost + 1) % 3, (lost + 2) % 3];
        until_healthy(&machines[others[0]]);
        machines[lost].kill();
        machines[others[0]].until("dhow get --raw /metrics/problems | grep ControlNodeUnreachable");
        for other in others {
            let count = visit([10, 20, 30][other]);
            assert!(count > last);
            last = count;
        }
        machines[lost].reboot();
    }

    until_healthy(&machines[0]);
    machines[0].until(manual.block(BACKUP, 0));
    let spare = network.add_machine(40);
    fs::copy(machines[0].home().join("cluster.dhow-backup"), spare.home().join("cluster.dhow-backup")).unwrap();
    machines.iter_mut().for_each(Machine::kill);
    spare.install_new(Method::Script, "--up");
    spare.run(manual.block(SEVERAL_MACHINES, 0));
    spare
        .run("grep -q 192.168.1.20:6443 /var/lib/dhow/config.yaml.control-2; ! grep token /var/lib/dhow/config.yaml.*");
    spare.until("kubectl get node dhow-1 -o wide | grep ' Ready.*192.168.1.40'");
    spare.run("dhow node remove control-2; dhow node remove control-3");
    spare.until("dhow restore cluster.dhow-backup --volumes --node dhow-1");
    assert_eq!(visit(40), last + 1);
}
