//! Tests agents that get their code from a control node, as real processes.

mod targets;

use crate::harness::eventually;
use crate::members::Member;
use dhow_testing::Node;
use std::path::Path;

/// An agent whose programs the control node compiles.
pub(crate) fn agent(server: &Member, dir: &Path, name: &str, more: &[&str]) -> Node {
    server.agent(dir.join(name), name).flag("--compile", "control-node").args(more).start().unwrap()
}

/// A Deployment on one node, called as the node is.
pub(crate) fn deploy(server: &Member, dir: &Path, node: &str, image: &str) {
    let text = format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: {node}}}\nspec:\n  selector: {{matchLabels: {{app: \
         {node}}}}}\n  template:\n    metadata: {{labels: {{app: {node}}}}}\n    spec:\n      nodeSelector: \
         {{kubernetes.io/hostname: {node}}}\n      containers: [{{name: c, image: '{image}', args: [echo, '7000']}}]\n"
    );
    let file = dir.join(format!("{node}.yaml"));
    std::fs::write(&file, text).unwrap();
    server.dhow(&["apply", "-f", file.to_str().unwrap()]);
}

/// What the pod of a Deployment waits for.
fn waits_for(server: &Member, app: &str) -> String {
    let path = "jsonpath={.items[0].status.containerStatuses[0].state.waiting.message}";
    server.try_dhow(&["get", "pods", "-l", &format!("app={app}"), "-o", path]).unwrap_or_default()
}

fn names(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).unwrap();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

#[test]
fn a_control_node_compiles_for_agents_that_cannot() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let server = Member::first(dir);
    let _agents = [agent(&server, dir, "native", &[]), agent(&server, dir, "pulley", &["--pulley"])];
    server.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    for (node, kind) in [("native", ".command.cwasm"), ("pulley", ".command-pulley.cwasm")] {
        deploy(&server, dir, node, "tool:1.0");
        server.dhow(&["rollout", "status", &format!("deployment/{node}")]);
        let pod = server.dhow(&["get", "pods", "-l", &format!("app={node}"), "-o", "name"]);
        eventually(|| match server.try_dhow(&["logs", pod.trim()])? {
            said if said == "listening\n" => Ok(()),
            said => Err(said),
        });
        let compiled = names(&dir.join(node).join("compiled"));
        assert!(matches!(compiled.as_slice(), [one] if one.ends_with(kind)), "{compiled:?}");
    }
    let made = server.data.join("server/compiled");
    assert_eq!(names(&made).len(), 2, "one for each target");

    // What the compiler says of a program reaches who deployed it.
    let invalid = dir.join("invalid.wasm");
    let text = r#"(module (memory (export "memory") 1) (func (export "_start") i32.add))"#;
    std::fs::write(&invalid, wat::parse_str(text).unwrap()).unwrap();
    // Not pushed: a push refuses it.
    let _third = agent(&server, dir, "third", &["--allow-file-images"]);
    deploy(&server, dir, "third", &format!("file://{}", invalid.display()));
    eventually(|| match waits_for(&server, "third") {
        why if why.starts_with("compiling the program failed: ") && why.contains("type mismatch") => Ok(()),
        why => Err(why),
    });
    // Code that was changed behind the control node's back is not handed out: it is made again.
    let tampered = names(&made).into_iter().find(|name| name.contains("~command.cwasm~")).unwrap();
    let whole = std::fs::read(made.join(&tampered)).unwrap();
    let mut code = whole.clone();
    *code.last_mut().unwrap() ^= 1;
    std::fs::write(made.join(&tampered), code).unwrap();
    let _fourth = agent(&server, dir, "fourth", &[]);
    deploy(&server, dir, "fourth", "tool:1.0");
    server.dhow(&["rollout", "status", "deployment/fourth"]);
    assert!(std::fs::read(made.join(&tampered)).unwrap() == whole);
}

#[test]
fn nodes_with_a_compiler_share_the_code_of_a_large_program() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let server = Member::first(dir);
    let start = |name: &str, compile| server.agent(dir.join(name), name).flag("--compile", compile).start().unwrap();
    let _agents = [start("one", "auto"), start("two", "auto"), start("own", "here")];
    // A custom section of 2 MiB makes it large. The second file puts it into a layer of files.
    let mut wasm = std::fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/guests/tool.wasm")).unwrap();
    wasm.extend([0, 0x80, 0x80, 0x80, 1]);
    wasm.resize(wasm.len() + (2 << 20), 0);
    let image = dir.join("image");
    std::fs::create_dir(&image).unwrap();
    std::fs::write(image.join("tool.wasm"), wasm).unwrap();
    std::fs::write(image.join("data"), "").unwrap();
    server.dhow(&["push", image.to_str().unwrap(), "tool:1.0"]);
    let made = server.data.join("server/compiled");
    let code = eventually(|| {
        let names = names(&made);
        names.iter().find(|name| name.contains("~command.cwasm~")).cloned().ok_or(format!("{names:?}"))
    });
    let checksum = code.rsplit('~').next().unwrap();
    for node in ["one", "two"] {
        deploy(&server, dir, node, "tool:1.0");
        let compiled = dir.join(node).join("compiled");
        eventually(|| match names(&compiled).as_slice() {
            [one] if one.contains(checksum) => Ok(()),
            other => Err(format!("{other:?}")),
        });
        server.dhow(&["rollout", "status", &format!("deployment/{node}")]);
    }
    let settings =
        server.dhow(&["get", "node/own", "-o", r"jsonpath=[{.metadata.annotations.dhow\.dev/code-settings}]"]);
    assert_eq!(settings.trim(), "[]");
    assert_eq!(names(&made).iter().filter(|name| name.contains("~command.cwasm~")).count(), 1);
}
