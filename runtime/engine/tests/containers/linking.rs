//! Tests programs that are composed from several components: those of a Pod, and the dependencies of a Spin component.

mod labels;
mod middleware;

use std::time::Duration;

use dhow_engine::{PodComponent, PodProgram, link_in_pod};
use dhow_runtime_contract::bundle::{Dependency, Inherits, with_dependencies};

use crate::rig::{Net, guests, rig, run, spec, start};

/// A command that exits with the result of `get` in the interface `import`.
fn caller(import: &str) -> Vec<u8> {
    let text = format!(
        r#"(component
        (import "wasi:cli/exit@0.2.12" (instance $exit (export "exit-with-code" (func (param "status-code" u8)))))
        (import "{import}" (instance $provider (export "get" (func (result u8)))))
        (core func $exit (canon lower (func $exit "exit-with-code")))
        (core func $get (canon lower (func $provider "get")))
        (core module $m (import "" "exit" (func $exit (param i32))) (import "" "get" (func $get (result i32)))
            (func (export "run") (result i32) (call $exit (call $get)) unreachable))
        (core instance $m (instantiate $m (with "" (instance (export "exit" (func $exit)) (export "get" (func $get))))))
        (func $run (result (result)) (canon lift (core func $m "run")))
        (instance $run (export "run" (func $run))) (export "wasi:cli/run@0.2.0" (instance $run)))"#
    );
    wat::parse_str(text).unwrap()
}

/// Exports `x:y/count@1.1.0`, whose `get` calls a function of the host and returns the length of its list plus 40.
fn counter(interface: &str, function: &str, result: &str) -> Vec<u8> {
    let text = format!(
        r#"(component
        (import "{interface}" (instance $host (type $error (variant (case "upstream" string) (case "io" string)))
            (export "error" (type $named (eq $error))) (export "{function}" (func (result {result})))))
        (core module $memory (memory (export "memory") 1)
            (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 1024)))
        (core instance $memory (instantiate $memory))
        (core func $list (canon lower (func $host "{function}")
            (memory (core memory $memory "memory")) (realloc (core func $memory "realloc"))))
        (core module $m (import "" "list" (func $list (param i32))) (import "" "memory" (memory 1))
            (func (export "get") (result i32) (call $list (i32.const 0)) (i32.add (i32.load (i32.const 4)) (i32.const 40))))
        (core instance $m (instantiate $m
            (with "" (instance (export "list" (func $list)) (export "memory" (memory $memory "memory"))))))
        (func $get (result u8) (canon lift (core func $m "get")))
        (instance $count (export "get" (func $get))) (export "x:y/count@1.1.0" (instance $count)))"#
    );
    wat::parse_str(text).unwrap()
}

fn environment_counter() -> Vec<u8> {
    counter("wasi:cli/environment@0.2.0", "get-environment", "(list (tuple string string))")
}

fn only(keys: &[&str]) -> Inherits {
    Inherits::Only(keys.iter().map(|key| (*key).to_owned()).collect())
}

/// The exit code and the output of a bundle, or why it does not load.
async fn outcome(bundle: &[u8]) -> String {
    match rig().load_bytes(bundle).await {
        Ok(program) => {
            let (exit, output) = run(&program, spec(&[]), Net::new().pod(2)).await;
            format!("{} {output}", exit.code)
        }
        Err(error) => error.to_string(),
    }
}

#[tokio::test]
async fn a_container_calls_the_component_of_another() {
    let (main, library) = (caller("x:y/count@1.0.0"), environment_counter());
    let main = PodComponent { container: "main", wasm: &main };
    let library = PodComponent { container: "library", wasm: &library };
    let Some(PodProgram::Bundle(bundle)) = link_in_pod(main, &[library]).unwrap() else { panic!("not linked") };
    assert_eq!(outcome(&bundle).await, "41 ");

    let Some(PodProgram::Library(idle)) = link_in_pod(library, &[main]).unwrap() else { panic!("not a library") };
    let container = start(&rig().load_bytes(idle).await.unwrap(), spec(&[]), Net::new().pod(2));
    container.running().await.unwrap();
    container.stop(Duration::ZERO);
    assert_eq!(container.wait().await.code, 143);
}

#[tokio::test]
async fn a_dependency_has_only_the_access_that_it_inherits() {
    let variables = environment_counter();
    let config =
        counter("wasi:config/store@0.2.0-rc.1", "get-all", "(result (list (tuple string string)) (error $named))");
    let denied = "a dependency called `get-all` of `wasi:config/store@0.2.0-rc.1`, which it does not inherit";
    for (wasm, inherits, expected) in [
        (&variables, Inherits::All, "41 "),
        (&variables, only(&["environment"]), "41 "),
        (&variables, only(&["variables"]), "40 "),
        (&config, only(&["environment"]), denied),
    ] {
        let dependency = Dependency { name: "x:y", export: None, inherits, wasm };
        let found = outcome(&with_dependencies(&caller("x:y/count@1.1.0"), &[dependency], &[])).await;
        assert!(found.contains(expected), "{found}");
    }
}

#[tokio::test]
async fn dependencies_that_do_not_fit_are_named() {
    let (main, wasm) = (caller("x:y/other"), environment_counter());
    let empty = wat::parse_str(r#"(component (instance $i) (export "x:y/other" (instance $i)))"#).unwrap();
    let dependency = |name, export| Dependency { name, export, inherits: Inherits::All, wasm: &wasm };
    let renamed = Some("x:y/count@1.1.0");
    for (dependencies, expected) in [
        (vec![dependency("x:y/other", renamed)], "41 "),
        (vec![dependency("x:z", None)], "the component does not import `x:z`, for which dependency `x:z` is listed"),
        (vec![dependency("x:y", None)], "dependency `x:y` does not export `x:y/other`"),
        (vec![dependency("x:y", renamed), dependency("x:y/other", renamed)], "both dependency `x:y` and dependency"),
        (vec![Dependency { wasm: &empty, ..dependency("x:y", None) }], "type mismatch for import `x:y/other`"),
        (vec![Dependency { wasm: b"text", ..dependency("x:y", None) }], "dependency `x:y`: the image is not"),
        (vec![dependency("x:y", renamed); 32], "the limit is 32"),
    ] {
        let found = outcome(&with_dependencies(&main, &dependencies, &[])).await;
        assert!(found.contains(expected), "{found}");
    }
}

/// Real toolchains import different parts and versions of WASI, which the composition has to merge.
#[tokio::test]
async fn components_and_modules_of_real_toolchains_are_composed() {
    use dhow_runtime_contract::bundle::{Part, encode};
    let files =
        ["spin_module", "http3", "http"].map(|name| std::fs::read(guests().join(format!("{name}.wasm"))).unwrap());
    let part = |inherits| Part { label: "a part".to_owned(), links: Vec::new(), inherits };
    let bundle =
        encode(&[(part(only(&[])), &files[1]), (part(only(&[])), &files[2]), (part(Inherits::All), &files[0])]);
    let (net, program) = (Net::new(), rig().load_bytes(&bundle).await.unwrap());
    let container = start(&program, spec(&[]), net.pod(2));
    container.running().await.unwrap();
    assert_eq!(net.request("10.64.0.2:8080", "/", "text").await, (200, "value text".to_owned()));
}
