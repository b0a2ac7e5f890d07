//! Tests of pulling, compiling and changing images.

use super::*;

#[test]
fn a_failing_pull_turns_into_a_back_off_and_recovers() {
    let mut sim = Sim::new(pod(json!({})));
    sim.pull = Err(PullFault::Failed("manifest unknown".into()));
    sim.apply();
    assert_eq!(sim.line(), "Pending false waiting ErrImagePull 0");
    assert_eq!(sim.condition("Ready"), "False ContainersNotReady");
    sim.pass(3_000);
    assert_eq!(sim.line(), "Pending false waiting ImagePullBackOff 0");
    let message = text(&sim.status()["containerStatuses"][0]["state"]["waiting"]["message"]);
    assert_eq!(message, "Back-off pulling image \"hello:1.0\": ErrImagePull: manifest unknown");
    sim.pass(60_000);
    assert_eq!(sim.seen.len(), 3, "at 0, 10 and 30 seconds: {:?}", sim.seen);
    sim.pull = Ok(());
    sim.pass(300_000);
    assert_eq!(sim.line(), "Running true running - 0");
    for event in [
        "Pulling: Pulling image \"hello:1.0\"",
        "Failed: Failed to pull image \"hello:1.0\": manifest unknown",
        "Failed: Error: ErrImagePull",
        "BackOff: Back-off pulling image \"hello:1.0\"",
        "Failed: Error: ImagePullBackOff",
    ] {
        assert!(sim.events.contains(&event.to_owned()), "{event} in {:?}", sim.events);
    }
}

#[test]
fn an_image_without_the_wanted_signature_is_tried_again_as_well() {
    let mut sim = Sim::new(pod(json!({})));
    sim.pull = Err(PullFault::Unsigned("by nobody".into()));
    sim.apply();
    assert_eq!(sim.line(), "Pending false waiting SignatureValidationFailed 0");
    sim.pass(3_000);
    assert_eq!(sim.line(), "Pending false waiting ImagePullBackOff 0");
    assert!(sim.events.contains(&"Failed: Failed to pull image \"hello:1.0\": by nobody".to_owned()));
}

#[test]
fn who_causes_a_program_to_be_compiled_says_so() {
    let mut sim = Sim::new(pod(json!({})));
    sim.stuck = "start";
    sim.apply();
    sim.feed(In::CompileQueued { at: sim.at("c") });
    sim.feed(In::CompileBegan { at: sim.at("c") });
    sim.pass(400);
    let waiting = json!({"reason": "ContainerCreating", "message": "Compiling image \"hello:1.0\""});
    assert_eq!(sim.status()["containerStatuses"][0]["state"]["waiting"], waiting);
    sim.feed(In::Compiled { at: sim.at("c"), took_ms: 2_345, is_optimized: false });
    sim.feed(In::Started { at: sim.at("c"), attempt: 0 });
    let said = [
        "Pulled: Container image \"hello:1.0\" already present on machine",
        "CompileQueued: Image \"hello:1.0\" is queued for compiling behind other programs",
        "Compiling: Compiling image \"hello:1.0\"",
        "Compiled: Successfully compiled image \"hello:1.0\" in 2.345s; optimized code follows in the background",
        "Created: Created container: c",
    ];
    assert_eq!(sim.events[..5], said);
}

#[test]
fn quick_code_is_a_condition_of_the_attempt_that_has_it() {
    use crate::code::QuickCode::{Failed, Optimizing, RestartNeeded, Waiting};
    let mut sim = Sim::new(pod(json!({})));
    sim.stuck = "start";
    sim.apply();
    let at = sim.at("c");
    let code = |attempt, state| In::QuickCode { at: at.clone(), attempt, state };
    for (input, expected) in [
        (code(0, Some(Waiting)), Some("Waiting")),
        (In::Started { at: at.clone(), attempt: 0 }, None),
        (code(0, Some(Optimizing)), Some("Optimizing")),
        (code(7, Some(RestartNeeded)), Some("Optimizing")),
        (code(0, Some(Failed("too large".to_owned()))), Some("OptimizationFailed")),
        (code(0, None), None),
    ] {
        sim.feed(input);
        sim.pass(400);
        let pod = json!({"status": sim.status()});
        let found = dhow_api::meta::condition(&pod, dhow_health::code::CONDITION);
        assert_eq!(found.and_then(|it| it["reason"].as_str()), expected);
    }
}

#[test]
fn a_changed_image_restarts_the_container() {
    let mut sim = Sim::new(pod(json!({"restartPolicy": "Never"})));
    sim.apply();
    sim.wishes();
    sim.change(|pod| pod["spec"]["containers"][0]["image"] = json!("hello:2.0"));
    assert_eq!(sim.wishes(), ["stop c 0 30000"]);
    sim.exit("c", 0, 143);
    assert_eq!(sim.seen, ["pull c hello:2.0 IfNotPresent", "start c 1"]);
    assert_eq!(sim.status()["containerStatuses"][0]["image"], "hello:2.0");
}

#[test]
fn a_short_break_for_another_image_is_not_told() {
    let mut sim = Sim::new(pod(json!({})));
    sim.apply();
    sim.stuck = "start";
    sim.change(|pod| pod["spec"]["containers"][0]["image"] = json!("hello:2.0"));
    sim.exit("c", 0, 143);
    sim.pass(100);
    assert_eq!(sim.condition("Ready"), "True -");
    sim.pass(300);
    assert_eq!(sim.condition("Ready"), "False ContainersNotReady");
    sim.feed(In::Started { at: sim.at("c"), attempt: 1 });
    assert_eq!(sim.condition("Ready"), "True -");
}

#[test]
fn a_container_that_waits_tries_another_image_at_once() {
    for (pull, start, waits) in [
        (Err(PullFault::Failed("no".into())), Ok(()), "Pending false waiting ErrImagePull 0"),
        (Ok(()), Err(StartFault::Create("not Wasm".into())), "Pending false waiting CreateContainerError 0"),
        (Ok(()), Ok(()), "Running false waiting CrashLoopBackOff 1"),
    ] {
        let mut sim = Sim::new(pod(json!({})));
        (sim.pull, sim.start) = (pull, start);
        sim.apply();
        // Of what did not start, this is no news.
        sim.exit("c", 0, 1);
        sim.exit("c", 1, 1);
        assert_eq!(sim.line(), waits);
        sim.seen.clear();
        (sim.pull, sim.start) = (Ok(()), Ok(()));
        sim.apply();
        assert!(sim.seen.is_empty(), "nothing was changed: {:?}", sim.seen);
        sim.change(|pod| pod["spec"]["containers"][0]["image"] = json!("hello:2.0"));
        assert_eq!(sim.seen.first().map(String::as_str), Some("pull c hello:2.0 IfNotPresent"), "{waits}");
        assert!(sim.line().starts_with("Running true running"), "{waits}: {}", sim.line());
    }
}
