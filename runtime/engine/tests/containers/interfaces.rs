//! Tests an embedder's typed interfaces with the guests `typed` and `typed3`.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use dhow_engine::{Borrowed, Call, HostInterface, Interface, Own, Stream, Value, WitType, check_interfaces, wit_types};
use dhow_runtime_contract::{ContainerSpec, ExitReason};
use dhow_types::Uid;
use tokio::sync::Notify;

use crate::rig::{Net, Rig, output, spec, until};

const WIT: &str = include_str!("../../../../tests/guests/typed/src/bench.wit");

wit_types! {
    #[derive(Debug)]
    enum Unit { Celsius, DegreesFahrenheit }
    #[derive(Debug)]
    struct Modes { pull_up: bool, open_drain: bool, inverted: bool }
    #[derive(Debug)]
    enum Fault { Unplugged, NoAck(Unit), Other(String) }
    #[derive(Debug)]
    struct Reading { r#type: Unit, taken_at: u64, samples: Vec<i16> }
}

/// The events that the interfaces have seen.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<String>>>);

impl Log {
    fn add(&self, event: impl Into<String>) {
        self.0.lock().unwrap().push(event.into());
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap())
    }

    async fn wait_for(&self, events: usize) -> Vec<String> {
        until(|| self.0.lock().unwrap().len() >= events).await;
        self.take()
    }
}

/// Logs when it is dropped.
struct Line(String, Log);

impl Drop for Line {
    fn drop(&mut self) {
        self.1.add(format!("dropped {}", self.0));
    }
}

fn interface(name: &str) -> Interface {
    Interface::new(format!("test:bench/{name}@1.0.0")).wit(WIT)
}

fn values(log: &Log) -> Interface {
    fn echo<T: WitType + Debug>(interface: Interface, name: &str, log: &Log) -> Interface {
        let log = log.clone();
        interface.function(name, async move |_: Call, value: T| {
            log.add(format!("{value:?}"));
            value
        })
    }
    type Add = fn(Interface, &str, &Log) -> Interface;
    let functions: [(&str, Add); 10] = [
        ("unsigned", echo::<(u8, u16, u32, u64)>),
        ("signed", echo::<(i8, i16, i32, i64)>),
        ("scalars", echo::<(bool, f32, f64, char, String)>),
        ("records", echo::<Reading>),
        ("variants", echo::<Vec<Fault>>),
        ("flag-sets", echo::<Modes>),
        ("options", echo::<Vec<Option<Option<u8>>>>),
        ("results", echo::<Vec<Result<u8, ()>>>),
        ("bytes", echo::<Vec<Vec<u8>>>),
        ("maps", echo::<BTreeMap<String, u8>>),
    ];
    functions.into_iter().fold(interface("values"), |all, (name, add)| add(all, name, log))
}

fn lines(log: &Log) -> Interface {
    let log = log.clone();
    let create = move |name: String| Own::new(Line(name, log.clone()));
    let open = create.clone();
    interface("lines")
        .resource::<Line>("line")
        .function("[constructor]line", async move |_: Call, name: String| create(name))
        .function("[static]line.open", async move |_: Call, name: String| match name.as_str() {
            "" => Err("no name".to_owned()),
            _ => Ok(open(name)),
        })
        .function("[method]line.describe", async |_: Call, line: Borrowed<Line>, prefix: String| prefix + &line.0)
}

/// Its last function is `attempt`.
fn driver(log: &Log) -> Interface {
    let log = log.clone();
    interface("driver")
        .on_failure(|failure| Fault::Other(failure.to_string()))
        .function("close", async |_: Call, line: Own<Line>, after: Borrowed<Line>| format!("{} {}", line.0, after.0))
        .function("attempt", async move |call: Call, action: String, data: String| -> Result<String, Fault> {
            Ok(match action.as_str() {
                "echo" => data,
                "large-result" => "x".repeat((1 << 20) + 1),
                "panic" => panic!("on purpose"),
                "wait" => std::future::pending().await,
                "block" => loop {
                    std::thread::park();
                },
                _ => visit(&call, &log),
            })
        })
}

/// Counts the calls of the container and of the Pod, and logs the end of both scopes.
fn visit(call: &Call, log: &Log) -> String {
    let counts = [("container", call.container()), ("pod", call.pod())].map(|(name, scope)| {
        let state = scope.state(|| {
            let ending = log.clone();
            scope.on_end(async move {
                tokio::time::sleep(Duration::from_millis(1)).await;
                ending.add(format!("cleaned up {name}"));
            });
            (AtomicU32::new(1), Line(name.to_owned(), log.clone()))
        });
        state.0.fetch_add(1, Ordering::Relaxed)
    });
    format!("{} {counts:?} {:?} {:?}", call.caller().pod, call.units("a.b/pump"), call.units("a.b/fan"))
}

fn rig(interfaces: Vec<Interface>) -> Rig {
    check_interfaces(&interfaces).unwrap();
    Rig::with(|config| {
        config.workers = Some(1);
        config.interfaces = interfaces.into_iter().map(HostInterface::from).collect();
    })
}

/// Runs `typed` to its end, and returns the lines that it has printed.
async fn run(rig: &Rig, actions: &[&str]) -> Vec<String> {
    let container = rig.start(&rig.load("typed").await, spec(&[&["typed"], actions].concat()), Net::new().pod(2));
    let exit = container.wait().await;
    assert_eq!(exit.reason, ExitReason::Completed, "{exit:?} {}", output(&container));
    output(&container).lines().map(str::to_owned).collect()
}

#[tokio::test]
async fn values_of_every_type_and_resources_cross_in_both_directions() {
    let log = Log::default();
    let rig = rig(vec![values(&log), lines(&log), driver(&log)]);
    run(&rig, &["values"]).await;
    let expected = [
        "(255, 65535, 4294967295, 18446744073709551615)",
        "(-128, -32768, -2147483648, -9223372036854775808)",
        r#"(true, 0.1, -0.2, 'ß', "text")"#,
        "Reading { type: DegreesFahrenheit, taken_at: 9223372036854775808, samples: [-1, 2] }",
        r#"[Other("dry"), Unplugged, NoAck(Celsius)]"#,
        "Modes { pull_up: false, open_drain: true, inverted: true }",
        "[None, Some(None), Some(Some(1))]",
        "[Ok(1), Err(())]",
        "[[], [0, 255]]",
        r#"{"a": 1, "b": 2}"#,
    ];
    assert_eq!(log.take(), expected);

    assert_eq!(run(&rig, &["resources"]).await, [r#"Err("no name")"#, "line first", "first second"]);
    let mut dropped = log.wait_for(3).await;
    dropped.sort();
    assert_eq!(dropped, ["dropped first", "dropped leaked", "dropped second"]);
}

#[tokio::test]
async fn a_faulty_driver_or_a_large_transfer_costs_one_call() {
    let log = Log::default();
    let with = |driver| rig(vec![values(&log), lines(&log), driver]);
    let too_large = "the arguments or the result of the call exceed 1048576 values or bytes";
    let answers = run(&with(driver(&log)), &["panic", "large-argument", "large-result", "echo"]).await;
    assert_eq!(answers, ["the device's function panicked", too_large, too_large, "data"]);

    let hasty = driver(&log).timeout(Some(Duration::from_millis(50)));
    let answers = run(&with(hasty), &["block", "wait", "values"]).await;
    assert_eq!(answers, ["the device's function did not return within 50ms"; 2]);
}

#[tokio::test]
async fn state_ends_with_its_container_and_pod_before_their_units_are_released() {
    let log = Log::default();
    let rig = rig(vec![values(&log), lines(&log), driver(&log).counted("a.b/fan", 1).counted("a.b/pump", 4)]);
    let program = rig.load("typed").await;
    let net = Net::new();
    let pods = [net.pod(2), net.pod(3)];
    let admit = |uid: &str, number| {
        let units = vec![("a.b/pump".to_owned(), number), ("a.b/fan".to_owned(), 0)];
        rig.engine.scopes().open(&Uid::new(uid), units, Box::new(Line("units".to_owned(), log.clone())))
    };
    let first = admit("uid-2", 3);
    let _second = admit("uid-3", 1);
    for (pod, actions, expected) in [
        (0, ["visit", "visit"], "pod-2 [1, 1] [3] []\npod-2 [2, 2] [3] []\n"),
        (0, ["visit", "crash"], "pod-2 [1, 3] [3] []\n"),
        (1, ["visit", "echo"], "pod-3 [1, 1] [1] []\ndata\n"),
    ] {
        let extended_resources = vec!["a.b/pump".to_owned()];
        let spec = ContainerSpec { extended_resources, ..spec(&["typed", actions[0], actions[1]]) };
        let container = rig.start(&program, spec, pods[pod].clone());
        container.wait().await;
        assert!(output(&container).starts_with(expected), "{}", output(&container));
        assert_eq!(log.take(), ["cleaned up container", "dropped container"]);
    }
    let denied = run(&rig, &["visit"]).await;
    assert_eq!(denied, ["access denied: add `a.b/fan: 1` to the container's `resources.limits`"]);

    let pod_end = ["cleaned up pod", "dropped pod", "dropped units"];
    drop(first);
    assert_eq!(log.wait_for(3).await, pod_end);
    rig.engine.close(Box::new(()));
    assert_eq!(log.take(), pod_end, "the process may exit right after its node is dropped");
}

#[tokio::test]
async fn async_functions_overlap_and_streams_are_bounded() {
    let log = Log::default();
    let signal = Arc::new(Notify::new());
    let signaled = signal.clone();
    let counted = Arc::new(AtomicU32::new(0));
    let sent = counted.clone();
    let flows = interface("flows")
        .function("wait", async move |_: Call, line: Borrowed<Line>| {
            signaled.notified().await;
            line.0.clone()
        })
        .function("signal", async move |_: Call| signal.notify_one())
        .function("count", async move |_: Call, start: u64| {
            let (sender, numbers) = Stream::channel(2);
            tokio::spawn(async move {
                let mut count = 0_u32;
                while sender.send(start.wrapping_add(count.into())).await.is_ok() {
                    count += 1;
                }
                sent.store(count, Ordering::Relaxed);
            });
            numbers
        })
        .function("sum", async |_: Call, mut bytes: Stream<u8>| {
            let mut sum = 0;
            while let Some(batch) = bytes.next_batch().await {
                sum += batch.into_iter().map(u64::from).sum::<u64>();
            }
            sum
        })
        .function("shout", async |_: Call, mut words: Stream<String>| {
            let (sender, loud) = Stream::channel(1);
            tokio::spawn(async move {
                while let Some(word) = words.next().await {
                    sender.send_all(vec![word.to_uppercase()]).await.unwrap();
                }
            });
            Ok::<_, String>(loud)
        });
    let rig = rig(vec![lines(&log), flows]);
    let container = rig.start(&rig.load("typed3").await, spec(&[]), Net::new().pod(2));
    let exit = container.wait().await;
    assert_eq!(exit.reason, ExitReason::Completed, "{exit:?} {}", output(&container));
    until(|| counted.load(Ordering::Relaxed) > 0).await;
    assert!(counted.load(Ordering::Relaxed) <= 3 + 2, "the guest has read three numbers, and the buffer holds two");
}

#[test]
fn a_difference_from_the_wit_is_found_at_the_start() {
    let with = |items: &str| Interface::new("a:b/c").wit(format!("package a:b; interface c {{ {items} }}"));
    let unit = |items| with(items).function("f", async |_: Call, _: Unit| ());
    for (interface, expected) in [
        (with("f: func(x: u8) -> s8;"), "the WIT's function `f` is not implemented: `func(u8) -> s8`"),
        (unit(""), "the WIT has no function `f`"),
        (unit("f: func();"), "`f` is `func()` in the WIT, but `func(variant { Celsius, DegreesFahrenheit })` in Rust"),
        (unit("enum u { degrees-fahrenheit, celsius } f: func(x: u);"), "`func(enum { degrees-fahrenheit, celsius })`"),
        (unit("enum u { celsius, degrees-fahrenheit } f: func(x: u) -> u8;"), "-> u8` in the WIT"),
        (unit("f: func(x: future<u8>);"), "`func(future (not supported))` in the WIT"),
        (unit("record r { a: u8 } f: func(x: stream<r>);"), "`func(stream<record { a: u8 }>)` in the WIT"),
        (with("resource r;"), "the WIT's resource `r` is not implemented"),
        (with("").resource::<Line>("r"), "the WIT has no resource `r`"),
        (
            with("resource r; f: func(x: r);").resource::<u8>("r").function("f", async |_: Call, _: Own<u16>| ()),
            "`func(own<r>)` in the WIT, but `func(own<u16>)` in Rust; `f` uses `u16`, which is not declared",
        ),
        (unit("").function("f", async |_: Call| ()), "`f` is defined twice"),
        (with("f: func(x: u7);"), "its WIT has an error"),
        (Interface::new("a:b/d").wit("package a:b; interface c {}"), "no interface of that name, only: a:b/c"),
    ] {
        let message = check_interfaces(&[interface]).unwrap_err();
        assert!(message.contains(expected), "{message}");
    }
}

/// Calls `f` with 7, and fails unless it returns the same.
fn importer(import: &str) -> String {
    format!(
        r#"(component
        (import "a:b/c@1.0.0" (instance $c (export "f" (func (param "x" u64) (result u64))) {import}))
        (core func $f (canon lower (func $c "f")))
        (core module $program
            (import "c" "f" (func $f (param i64) (result i64)))
            (func (export "run") (result i32) (i64.ne (call $f (i64.const 7)) (i64.const 7))))
        (core instance $main (instantiate $program (with "c" (instance (export "f" (func $f))))))
        (func $run (result (result)) (canon lift (core func $main "run")))
        (instance $cli (export "run" (func $run)))
        (export "wasi:cli/run@0.2.0" (instance $cli)))"#
    )
}

#[tokio::test]
async fn a_difference_from_an_import_keeps_the_program_from_starting() {
    let untyped = HostInterface::new("a:b/c@1.1.0").function("f", |values| match values {
        [Value::Integer(7)] => Ok(Value::Integer(7)),
        _ => Err(format!("{values:?}")),
    });
    let typed = Interface::from(untyped).function("g", async |_: Call, _: u8| ());
    let rig = rig(vec![typed, Interface::new("a:b/c@1.0.5").function("f", async |_: Call| ())]);
    for (import, expected) in [
        (
            r#"(export "g" (func (param "x" u16)))"#,
            "`g` of `a:b/c@1.0.0` is `func(u16)` in the program, but `func(u8)`",
        ),
        (r#"(export "h" (func))"#, "the node's `a:b/c@1.0.0` has no function `h`"),
        (r#"(export "r" (type (sub resource)))"#, "the node's `a:b/c@1.0.0` has no resource `r`"),
    ] {
        let message = rig.load_wat(&importer(import)).await.map(drop).unwrap_err().to_string();
        assert!(message.contains(expected), "{message}");
    }
    let exit = rig.start(&rig.load_wat(&importer("")).await.unwrap(), spec(&[]), Net::new().pod(2)).wait().await;
    assert_eq!(exit.reason, ExitReason::Completed, "{exit:?}");
}

#[tokio::test]
async fn an_unhealthy_device_is_reported_until_it_recovers() {
    let is_plugged = Arc::new(AtomicBool::new(false));
    let seen = is_plugged.clone();
    let check = async move || if seen.load(Ordering::Relaxed) { Ok(()) } else { Err("unplugged".to_owned()) };
    let rig = rig(vec![Interface::new("a:b/c").health_check("probe", check)]);
    let failing = || rig.engine.duties().failing().into_values().collect::<Vec<_>>();
    until(|| failing() == ["the device `probe` of `a:b/c` is unhealthy: unplugged"]).await;
    is_plugged.store(true, Ordering::Relaxed);
    until(|| failing().is_empty()).await;
}
