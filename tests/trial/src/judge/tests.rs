use super::super::event::Script;
use super::super::host::{SHOPS, Target};
use super::*;

/// A client, and the seconds in which it fails.
type Failure = (&'static str, std::ops::Range<u64>);

/// Plays events for 15 minutes, with an attempt of each client in each second, and returns the violations.
fn judge(events: &str, failures: &[Failure], errors: &[&str]) -> String {
    let status = Status { errors: errors.iter().map(|error| (*error).to_owned()).collect(), ..Status::default() };
    play(events, failures, |judge, now| {
        if judge.wants_status(now) {
            judge.status(now, (errors != ["fails"]).then_some(&status));
        }
    })
}

fn play(events: &str, failures: &[Failure], observe: impl Fn(&mut Judge, Duration)) -> String {
    let (mut judge, mut begin, mut ends) = (Judge::new(Client::all(&SHOPS)), 0, Vec::new());
    let events = Script::parse(&events.replace("; ", "\n")).unwrap().events;
    let begins: Vec<u64> = events
        .iter()
        .map(|event| {
            begin += event.delay.as_secs();
            begin
        })
        .collect();
    let clients: Vec<(Client, String)> = Client::all(&SHOPS).into_iter().map(|it| (it, it.to_string())).collect();
    judge.start(Duration::ZERO);
    for second in 0..900 {
        let now = Duration::from_secs(second);
        for (event, _) in events.iter().zip(&begins).filter(|(_, begin)| **begin == second) {
            // A good rollout lasts as long as the operator waits for it.
            let length =
                Some(event.length.fixed().unwrap()).filter(|it| !it.is_zero()).unwrap_or(Duration::from_secs(100));
            ends.push((now + length, judge.begin(now, event.action.clone())));
        }
        ends.iter().filter(|(end, _)| *end == now).for_each(|(_, id)| judge.end(now, *id));
        for (client, name) in &clients {
            let fails = failures.iter().any(|(failing, time)| failing == name && time.contains(&second));
            judge.attempt(*client, Period { begin: now, end: now }, if fails { Err(String::new()) } else { Ok(()) });
        }
        observe(&mut judge, now);
    }
    judge.violations.iter().map(|it| format!("{} {}", it.rule, it.subject)).collect::<Vec<_>>().join(", ")
}

#[test]
fn service_must_last_or_return_in_time() {
    let offline_cut = "+0s uplink shop-a down for 200s; +10s power-cut till-a1 for 10s";
    let two_servers = "+0s kill control-1 for 100s; +0s stop control-2 for 100s";
    for (events, client, time, passes) in [
        ("", "sales till-a1", 5..6, false),
        ("", "orders", 5..7, true),
        ("", "orders", 5..8, false),
        ("+0s uplink shop-a down for 100s", "sales till-a1", 5..6, false),
        ("+0s uplink shop-a down for 100s", "readings shop-a", 0..210, true),
        ("+0s uplink shop-a down for 100s", "readings shop-b", 5..6, false),
        ("+0s uplink shop-a slow for 100s", "readings shop-a", 0..70, false),
        ("+0s uplink shop-a slow for 100s", "management till-a1", 0..100, true),
        ("+0s uplink shop-a modem for 100s", "readings shop-a", 0..50, true),
        ("+0s uplink shop-a modem for 100s", "readings shop-a", 0..70, false),
        (offline_cut, "replicated-sales shop-a", 10..80, true),
        (offline_cut, "replicated-sales shop-a", 10..90, false),
        (offline_cut, "sales till-a2", 10..11, false),
        ("+0s kill control-1 for 100s", "api", 0..40, true),
        ("+0s kill control-1 for 100s", "api", 0..60, false),
        ("+0s kill control-1 for 100s", "new-pods worker-1", 5..6, false),
        (two_servers, "api", 0..110, true),
        (two_servers, "orders", 0..10, false),
        ("+0s kill worker-1 for 200s", "orders", 0..80, true),
        ("+0s kill worker-1 for 200s", "orders", 0..100, false),
        ("+0s release checkout", "tickets till-a1", 5..6, false),
        ("+0s release kiosk", "tickets till-a1", 5..6, true),
        ("+0s jam till-a1 printer for 100s", "sales till-a1", 0..100, true),
        ("+0s jam till-a1 printer for 100s", "sales till-a2", 5..6, false),
        ("+0s hang till-a1 unread for 100s", "sales till-a1", 0..100, true),
        ("+0s hang till-a1 unread for 100s", "tickets till-a1", 5..6, false),
        ("+0s cut till-a1 for 100s", "sales till-a1", 0..100, true),
        ("+0s cut till-a1 for 100s", "sales till-a2", 5..6, false),
        ("+0s restart till-a1", "sales till-a1", 5..6, false),
        ("+0s restart till-a1", "tickets till-a1", 5..6, false),
        ("+0s restart till-a1", "replicated-sales shop-a", 0..20, true),
        ("+0s restart till-a1", "management till-a1", 0..20, true),
        ("+0s restart till-a1", "management till-a2", 0..20, false),
        ("+0s restart till-a1; +1s power-cut till-a1 for 3s", "sales till-a1", 5..6, true),
        ("+0s update-agents good", "sales till-a1", 5..6, true),
        ("+0s update-agents seamless", "sales till-a1", 5..6, false),
        ("+0s update-agents seamless", "gateway shop-a", 5..6, true),
        ("+0s clock till-a1 +2h for 10s", "sales till-a1", 5..6, false),
        ("+0s full-disk worker-1 for 10s", "new-pods worker-1", 300..390, true),
    ] {
        let expected = if passes { String::new() } else { format!("serving {client}") };
        assert_eq!(judge(events, &[(client, time.clone())], &[]), expected, "{events}: {client} {time:?}");
    }
}

#[test]
fn a_bad_version_may_stop_only_the_shops_of_its_waves() {
    let (a, b) = (("sales till-a1", 0..100), ("sales till-b1", 20..100));
    let bad = "+0s configure checkout-crash for 100s";
    let dark = |shops: usize| {
        ["management till-a1", "management till-b1", "management till-c2"].map(|it| (it, 0..100))[..shops].to_vec()
    };
    for (events, failures, expected) in [
        (bad, vec![a.clone(), ("sales till-a2", 0..100)], ""),
        (bad, vec![a.clone(), ("sales till-b1", 20..30)], ""),
        (bad, vec![a.clone(), b.clone()], "contained checkout"),
        (&format!("{bad}; +20s night shop-b for 50s"), vec![a, b], ""),
        ("+0s update-agents good", dark(2), "contained agents"),
        ("+0s update-agents exits for 100s", dark(2), "contained agents"),
        ("+0s update-agents late for 100s", dark(2), ""),
        ("+0s update-agents late for 100s", dark(3), "contained agents"),
    ] {
        assert_eq!(judge(events, &failures, &[]), expected, "{events}: {failures:?}");
    }
}

#[test]
fn the_status_names_a_long_failure_and_is_quiet_afterward() {
    let outage = "+0s database for 800s";
    for (events, client, time, error, expected) in [
        (outage, "orders", 0..130, Some("Node worker-3: its clock is wrong"), "honest orders"),
        (outage, "orders", 0..130, Some("fails"), "honest orders"),
        ("+0s power-cut all for 800s", "orders", 0..800, Some("fails"), ""),
        (
            "+0s night till-a2 for 800s; +0s full-disk till-a1 for 800s",
            "sales till-a1",
            0..130,
            None,
            "honest sales till-a1",
        ),
        (outage, "orders", 0..115, None, ""),
        (outage, "orders", 0..130, None, "honest orders"),
        (outage, "orders", 0..130, Some("Deployment default/web: its requests fail"), ""),
        (outage, "orders", 0..130, Some("Deployment default/webhook: its requests fail"), "honest orders"),
        ("+0s night shop-a for 800s", "sales till-a1", 0..800, None, ""),
        ("+0s full-claim shop-a for 800s", "replicated-sales shop-a", 0..130, Some("Node till-a2"), ""),
        (
            "+0s full-claim shop-a for 800s",
            "replicated-sales shop-a",
            0..130,
            Some("book-b"),
            "honest replicated-sales shop-a",
        ),
        ("+0s database for 500s", "orders", 0..1, Some("Job default/tick: it failed"), "honest alarm"),
    ] {
        assert_eq!(
            judge(events, &[(client, time.clone())], error.as_slice()),
            expected,
            "{events}: {time:?} {error:?}"
        );
    }
}

#[test]
fn the_clients_of_a_checkout_judge_what_the_status_says_about_it() {
    let named = || vec!["DaemonSet checkout".to_owned()];
    let blamed = |device: usize| BTreeSet::from([SHOPS[0].devices()[device]]);
    let silent = Status::default();
    let error = Status { errors: named(), warnings: Vec::new(), blamed: blamed(0) };
    let warning = Status { errors: Vec::new(), warnings: named(), blamed: blamed(0) };
    let wrong_till = Status { errors: named(), warnings: Vec::new(), blamed: blamed(1) };
    let cut = "+0s cut till-a1 for 200s";
    let unread = "+0s hang till-a1 unread for 200s";
    let unanswered = "+0s hang till-a1 unanswered for 200s";
    let offline = "+0s cut till-a1 for 200s; +190s uplink shop-a down for 300s";
    for (events, status, shown, expected) in [
        (cut, &error, 20..260, ""),
        (cut, &silent, 0..900, "honest sales till-a1"),
        (cut, &error, 20..400, "honest alarm sales till-a1"),
        (cut, &wrong_till, 20..200, "honest alarm sales till-a2, honest sales till-a1"),
        (offline, &error, 20..500, ""),
        (unread, &error, 20..260, ""),
        (unread, &warning, 20..260, "honest sales till-a1"),
        (unanswered, &warning, 20..260, ""),
        (unanswered, &warning, 20..400, "honest alarm sales till-a1"),
        (unanswered, &silent, 0..900, "honest sales till-a1"),
    ] {
        let found = play(events, &[("sales till-a1", 0..200)], |judge, now| {
            if judge.wants_status(now) {
                judge.status(now, Some(if shown.contains(&now.as_secs()) { status } else { &silent }));
            }
        });
        assert_eq!(found, expected, "{events}: {status:?} {shown:?}");
    }
}

#[test]
fn an_outage_fires_an_alert_and_a_healthy_day_does_not() {
    let majority = "+0s kill control-1 for 800s; +0s kill control-2 for 800s";
    let (outage, web) = ("+0s database for 400s", "DhowProblem Deployment web");
    for (events, failure, alert, firing, expected) in [
        (outage, ("orders", 0..350), web, 0..0, ""),
        (outage, ("orders", 0..400), web, 0..0, "honest no-alert orders"),
        (outage, ("orders", 0..400), web, 300..800, ""),
        (outage, ("orders", 0..500), web, 300..430, ""),
        (outage, ("orders", 0..400), web, 300..830, "honest false-alert"),
        (outage, ("orders", 0..400), "DhowProblem DaemonSet kiosk", 300..400, "honest no-alert orders"),
        (majority, ("api", 0..800), "DhowAPIDown", 0..0, "honest no-alert api"),
        (majority, ("api", 0..800), "DhowAPIDown", 200..800, ""),
        ("+0s night shop-a for 800s", ("sales till-a1", 0..800), web, 0..0, ""),
        ("+0s night shop-a for 800s", ("sales till-a1", 0..800), web, 200..201, "honest false-alert"),
        ("+0s hang till-a1 unread for 400s", ("sales till-a1", 0..400), web, 0..0, "honest no-alert sales till-a1"),
        ("+0s hang till-a1 unanswered for 400s", ("sales till-a1", 0..400), web, 0..0, ""),
        ("+0s restart till-a1", ("management till-a1", 0..5), web, 200..201, "honest false-alert"),
        ("+0s release checkout", ("sales till-a1", 0..5), web, 200..201, "honest false-alert"),
        ("+0s release checkout-crash for 100s", ("sales till-a1", 0..100), web, 200..201, ""),
    ] {
        let found = play(events, &[failure], |judge, now| {
            judge.alerts(now, firing.contains(&now.as_secs()).then(|| alert.to_owned()).as_slice());
        });
        assert_eq!(found, expected, "{events}: {alert} {firing:?}");
    }
}

#[test]
fn damage_costs_nothing_with_a_copy_and_any_loss_is_named() {
    use DamagedPart::{Copy, Idle};
    let local = Store::Sales(SHOPS[0].devices()[0]);
    let replicated = Store::ReplicatedSales(SHOPS[0]);
    let log = (DamagedPart::Log, DatabaseFile::Log);
    let database = (DamagedPart::Database, DatabaseFile::Database);
    let unreadable = || Aftermath::Unreadable(String::new());
    for (store, (part, file), aftermath, is_named, expected) in [
        (local, log, Aftermath::Lost(0), false, &[][..]),
        (local, log, Aftermath::Lost(3), true, &[]),
        (local, log, Aftermath::Lost(3), false, &[Rule::Honest]),
        (local, log, Aftermath::Mixed, true, &[Rule::Kept]),
        (local, log, unreadable(), true, &[Rule::Kept]),
        (local, (Idle, DatabaseFile::Log), Aftermath::Lost(3), true, &[Rule::Kept]),
        (local, (Idle, DatabaseFile::Database), unreadable(), true, &[]),
        (local, database, unreadable(), true, &[]),
        (local, database, Aftermath::Lost(3), true, &[Rule::Kept]),
        (local, database, Aftermath::Latent, true, &[]),
        (local, database, Aftermath::Latent, false, &[Rule::Honest]),
        (replicated, log, Aftermath::Lost(3), true, &[Rule::Kept]),
        (replicated, database, unreadable(), false, &[Rule::Honest, Rule::Kept]),
        (replicated, (Copy, DatabaseFile::Database), Aftermath::Latent, true, &[Rule::Kept]),
    ] {
        let mut judge = Judge::default();
        judge.damage(store, Loss::allowed(store, part, file), &aftermath, is_named);
        let broken: Vec<Rule> = judge.violations.iter().map(|violation| violation.rule).collect();
        assert_eq!(broken, expected, "{store} {part:?} {file:?} {aftermath:?}");
    }
}

#[test]
fn a_release_must_reach_all_but_the_broken_and_the_closed_tills() {
    let mut judge = Judge::default();
    for event in
        Script::parse("+0s jam till-a2 printer until check\n+0s night shop-b until check\n+0s release checkout")
            .unwrap()
            .events
    {
        judge.begin(Duration::ZERO, event.action);
    }
    let devices = SHOPS.into_iter().flat_map(Shop::devices);
    let working = devices.filter(|device| judge.can_work(Duration::ZERO, Client::Sales(*device)));
    assert_eq!(working.map(|device| device.to_string()).collect::<Vec<_>>(), ["till-a1", "till-c1", "till-c2"]);
}

#[test]
fn only_growth_beyond_the_allowance_counts() {
    assert_eq!(growth([1 << 30, 100, 0, 100], [0, 116, 1 << 20, 161]), [("series", 61)]);
}

#[test]
fn a_check_awaits_every_client_and_then_ends_the_excuses() {
    let (mut judge, at, worker) = (Judge::new(Client::all(&[])), Duration::from_secs, Host::Worker(1));
    let attempt = |judge: &mut Judge, client, second, outcome: Result<(), &str>| {
        judge.attempt(client, Period { begin: at(second), end: at(second) }, outcome.map_err(str::to_owned));
    };
    judge.start(at(0));
    let kill = judge.begin(at(0), Action::Kill { target: Target::Host(worker) });
    judge.exit(at(1), worker, String::new());
    judge.end(at(10), kill);
    for client in Client::all(&[]) {
        attempt(&mut judge, client, if client == Client::Api { 9 } else { 11 }, Ok(()));
    }
    attempt(&mut judge, Client::NewPods(worker), 12, Err("refused"));
    assert_eq!(judge.unserved(at(20), at(10)), [Client::Api, Client::NewPods(worker)]);
    assert!(
        !judge.has_given_up(at(100), at(10), &[Client::Api]) && judge.has_given_up(at(170), at(10), &[Client::Api])
    );
    assert!(judge.violations.is_empty());

    judge.clear(at(20));
    attempt(&mut judge, Client::NewPods(worker), 21, Err("refused"));
    judge.exit(at(22), worker, String::new());
    let subjects: Vec<&str> = judge.violations.iter().map(|violation| violation.subject.as_str()).collect();
    assert_eq!(subjects, ["new-pods worker-1", "exit worker-1"]);
}
