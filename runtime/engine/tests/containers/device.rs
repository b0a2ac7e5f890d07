//! Tests host interfaces that a device provides to its containers.

use std::sync::{Arc, Mutex};

use dhow_engine::{HostInterface, Value};
use dhow_runtime_contract::{ContainerSpec, ExitReason};

use crate::rig::{Net, Rig, output, spec};

/// Opens the window by twice the degrees that it measures.
const GARDENER: &str = r#"(component
    (import "example:greenhouse/climate@0.1.0" (instance $climate
        (export "celsius" (func (result f64)))
        (export "open-window" (func (param "percent" u8)))))
    (core func $celsius (canon lower (func $climate "celsius")))
    (core func $open (canon lower (func $climate "open-window")))
    (core module $program
        (import "climate" "celsius" (func $celsius (result f64)))
        (import "climate" "open" (func $open (param i32)))
        (func (export "run") (result i32)
            (call $open (i32.trunc_f64_u (f64.mul (call $celsius) (f64.const 2))))
            (i32.const 0)))
    (core instance $main (instantiate $program
        (with "climate" (instance (export "celsius" (func $celsius)) (export "open" (func $open))))))
    (func $run (result (result)) (canon lift (core func $main "run")))
    (instance $cli (export "run" (func $run)))
    (export "wasi:cli/run@0.2.0" (instance $cli)))"#;

#[tokio::test]
async fn a_program_asks_the_machine_and_hears_of_its_faults() {
    let opened = Arc::new(Mutex::new(Vec::new()));
    for (answer, reason, message) in [
        (Ok(Value::from(21.0)), ExitReason::Completed, ""),
        (Err("the sensor is dry".to_owned()), ExitReason::Error, "the sensor is dry"),
        (Ok(Value::from(true)), ExitReason::Error, "the device returned Bool(true), which has the wrong type"),
    ] {
        let seen = opened.clone();
        let climate = HostInterface::new("example:greenhouse/climate@0.1.3")
            .function("celsius", move |_| answer.clone())
            .function("open-window", move |params| {
                seen.lock().unwrap().extend_from_slice(params);
                Ok(Value::None)
            });
        let rig = Rig::with(|config| {
            config.workers = Some(1);
            config.interfaces = vec![climate];
        });
        let program = rig.load_wat(GARDENER).await.unwrap();
        let container = rig.start(&program, spec(&[]), Net::new().pod(2));
        let exit = container.wait().await;
        assert_eq!(exit.reason, reason, "{exit:?}");
        assert!(exit.message.contains(message) && output(&container).contains(message), "{exit:?}");
    }
    assert_eq!(*opened.lock().unwrap(), [Value::Integer(42)]);
}

#[tokio::test]
async fn only_a_container_that_requests_a_counted_interface_may_call_it() {
    let calls = Arc::new(Mutex::new(0));
    let counter = calls.clone();
    let climate = HostInterface::new("example:greenhouse/climate@0.1.0")
        .resource("example.com/climate", 1)
        .function("open-window", |_| Ok(Value::None))
        .function("celsius", move |_| {
            *counter.lock().unwrap() += 1;
            Ok(Value::from(21.0))
        });
    let pump = HostInterface::new("example:greenhouse/pump@0.1.0").resource("example.com/pump", 1);
    let rig = Rig::with(|config| {
        config.workers = Some(1);
        config.interfaces = vec![climate, pump];
    });
    let program = rig.load_wat(GARDENER).await.unwrap();
    for (requests, reason, message, total) in [
        (None, ExitReason::Error, "access denied: add `example.com/climate: 1`", 0),
        (Some("example.com/pump"), ExitReason::Error, "access denied", 0),
        (Some("example.com/climate"), ExitReason::Completed, "", 1),
    ] {
        let spec = ContainerSpec { extended_resources: requests.into_iter().map(str::to_owned).collect(), ..spec(&[]) };
        let exit = rig.start(&program, spec, Net::new().pod(2)).wait().await;
        assert_eq!((exit.reason, *calls.lock().unwrap()), (reason, total), "{exit:?}");
        assert!(exit.message.contains(message), "{exit:?}");
    }
}
