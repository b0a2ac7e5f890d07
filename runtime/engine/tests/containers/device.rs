//! Tests host interfaces that a device provides to its containers.

use std::sync::{Arc, Mutex};

use dhow_engine::{EventQueue, HostInterface, SendError, Value};
use dhow_runtime_contract::{ContainerSpec, ExitReason};

use crate::rig::{Net, Rig, memory_limit, output, spec, until};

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

/// Passes each waiting event to `swap`, and the reply to `swap` again.
const RELAY: &str = r#"(component
    (import "example:device/bus@0.1.0" (instance $bus
        (export "next" (func (param "timeout-ms" u32) (result (option (list u8)))))
        (export "swap" (func (param "data" (list u8)) (result (result (list u8) (error string)))))))
    (core module $heap
        (memory (export "memory") 65)
        (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 16)))
    (core instance $heap (instantiate $heap))
    (alias core export $heap "memory" (core memory $memory))
    (alias core export $heap "realloc" (core func $realloc))
    (core func $next (canon lower (func $bus "next") (memory $memory) (realloc $realloc)))
    (core func $swap (canon lower (func $bus "swap") (memory $memory) (realloc $realloc)))
    (core module $program
        (import "bus" "memory" (memory 1))
        (import "bus" "next" (func $next (param i32 i32)))
        (import "bus" "swap" (func $swap (param i32 i32 i32)))
        (func $pass (call $swap (i32.load (i32.const 4)) (i32.load (i32.const 8)) (i32.const 0)))
        (func (export "run") (result i32)
            (loop $events
                (call $next (i32.const 0) (i32.const 0))
                (if (i32.load8_u (i32.const 0)) (then (call $pass) (call $pass) (br $events))))
            (i32.const 0)))
    (core instance $main (instantiate $program
        (with "bus" (instance (export "memory" (memory $memory)) (export "next" (func $next)) (export "swap" (func $swap))))))
    (func $run (result (result)) (canon lift (core func $main "run")))
    (instance $cli (export "run" (func $run)))
    (export "wasi:cli/run@0.2.0" (instance $cli)))"#;

#[tokio::test]
async fn events_wait_for_their_pod_within_limits_and_cross_as_bytes() {
    let (queue, calls) = (EventQueue::new(), Arc::new(Mutex::new(Vec::new())));
    let seen = calls.clone();
    let bus = HostInterface::new("example:device/bus@0.1.0")
        .resource("example.com/bus", 2)
        .events("next", &queue)
        .bytes_function("swap", move |caller, data| {
            let names = [&caller.namespace, &caller.pod, &caller.uid, &caller.container];
            assert_eq!(names, ["default", "pod-2", "uid-2", "main"]);
            seen.lock().unwrap().push(data.clone());
            Ok([&data[1..], &data[..1]].concat())
        });
    let rig = Rig::with(|config| {
        config.workers = Some(1);
        config.interfaces = vec![bus];
    });
    let (program, net) = (rig.load_wat(RELAY).await.unwrap(), Net::new());
    let (pod, other) = (net.pod(2), net.pod(3));
    let drain = async |pod: &dhow_switch::PodNet| {
        // A value for each of 4 MiB would not fit.
        let (bounds, extended_resources) = (memory_limit(32 << 20), vec!["example.com/bus".to_owned()]);
        let exit =
            rig.start(&program, ContainerSpec { bounds, extended_resources, ..spec(&[]) }, pod.clone()).wait().await;
        assert_eq!(exit.reason, ExitReason::Completed, "{exit:?}");
        std::mem::take(&mut *calls.lock().unwrap())
    };

    let denied = rig.start(&program, spec(&[]), pod.clone()).wait().await;
    assert!(denied.message.contains("access denied"), "{denied:?}");
    assert_eq!(queue.send("uid-2", "early"), Err(SendError::NotListening));
    assert!(drain(&pod).await.is_empty());

    let events = (0..1024_u16).map(u16::to_be_bytes);
    events.clone().for_each(|event| queue.send("uid-2", event).unwrap());
    assert_eq!(queue.send("uid-2", "one more"), Err(SendError::Full));
    assert!(drain(&other).await.is_empty());
    assert_eq!(drain(&pod).await, Vec::from_iter(events.flat_map(|[high, low]| [[high, low], [low, high]])));

    assert_eq!(queue.send("uid-2", vec![7; (4 << 20) + 1]), Err(SendError::TooLarge));
    queue.send("uid-2", vec![7; 4 << 20]).unwrap();
    assert_eq!(queue.send("uid-2", [1]), Err(SendError::Full));
    assert!(drain(&pod).await == [vec![7; 4 << 20], vec![7; 4 << 20]]);

    drop((pod, other, net));
    until(|| queue.send("uid-2", "late") == Err(SendError::NotListening)).await;
}

#[tokio::test]
async fn the_values_of_an_untyped_function_count_against_the_memory_limit() {
    let queue = EventQueue::new();
    let bus = HostInterface::new("example:device/bus@0.1.0")
        .events("next", &queue)
        .function("swap", |_| Ok(Value::List(Vec::new())));
    let rig = Rig::with(|config| config.interfaces = vec![bus]);
    let program = rig.load_wat(RELAY).await.unwrap();
    let net = Net::new();
    let pod = net.pod(2);
    // The first run creates the Pod's queue.
    for (event_bytes, completes) in [(None, true), (Some(16), true), (Some(4 << 20), false)] {
        if let Some(bytes) = event_bytes {
            queue.send("uid-2", vec![7; bytes]).unwrap();
        }
        let spec = ContainerSpec { bounds: memory_limit(32 << 20), ..spec(&[]) };
        let exit = rig.start(&program, spec, pod.clone()).wait().await;
        assert_eq!(exit.reason == ExitReason::Completed, completes, "{event_bytes:?}: {exit:?}");
    }
}
