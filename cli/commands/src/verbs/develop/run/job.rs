//! `dhow run --job`: runs a tool once in the cluster, as if it ran on this machine.
//!
//! Standard output carries only the tool's own. [`dhow_cli_core::run::job`] explains the design.

mod folder;
mod pod;
mod program;
mod results;
mod streams;

use super::{Args, extras};
use crate::kube::{Global, Session};
use crate::output;
use crate::session::Exited;
use crate::session::archive::Place;
use crate::signals::{self, StopSignal};
use anyhow::Context as _;
use dhow_cli_core::run::Application;
use dhow_cli_core::run::job::results::Items;
use dhow_cli_core::run::job::{CONTAINER, Job};
use folder::Folder;
use pod::Lease;
use program::Program;
use results::Results;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// The exit codes of a process that a signal has ended.
const CODE_HANGUP: i32 = 128 + 1;
const CODE_INTERRUPTED: i32 = 128 + 2;
const CODE_KILLED: i32 = 128 + 9;
const CODE_BROKEN_PIPE: i32 = 128 + 13;
const CODE_TERMINATED: i32 = 128 + 15;

/// The time for which a signal waits for the Job's creation, so that the deletion cannot overtake it.
const CREATION_TIMEOUT: Duration = Duration::from_secs(5);

/// The files that go to the Pod.
struct Inputs {
    program: Program,
    folder: Option<Folder>,
}

/// The end of a run.
struct Outcome {
    code: i32,
    results: Option<Results>,
}

pub(super) async fn run(args: Args, env: BTreeMap<String, String>, global: &Global) -> anyhow::Result<()> {
    args.given_name.as_deref().map(Application::check_name).transpose()?;
    let mut program = Program::find(&args.image, args.dir.as_ref())?;
    let extras = args.extras.extras();
    let random = RandomState::new().hash_one(0_u8) as u32;
    let job = Job {
        name: Job::name_for(args.given_name.as_deref().unwrap_or(program.name()), random),
        image: dhow_toolbox::IMAGE,
        command: program.command(&extras.args),
        env,
        folder: args.dir.as_ref().map(|directory| directory.guest.clone()),
        extras,
    };
    let object = job.object()?;
    let folder = args.dir.map(|directory| Folder::scan(directory, program.in_folder())).transpose()?;
    folder.iter().flat_map(Folder::omission_report).for_each(tell);
    if args.extras.is_dry_run() {
        args.extras.print_job(object);
        return Ok(());
    }
    let session = global.session()?;
    program.pull(&session).await?;
    extras::check(&session, &job.name, &job.extras).await?;
    extras::create_claims(&session, &job.extras, tell).await?;

    let Outcome { mut code, results } = supervise(&session, &job, &object, Inputs { program, folder }).await?;
    if let Some(results) = results {
        let report = results.apply();
        report.lines().into_iter().for_each(tell);
        code = report.exit_code(code);
    }
    if code == 0 { Ok(()) } else { Err(Exited(code).into()) }
}

/// Creates the Job, keeps it alive during the work, and deletes it however that ends.
async fn supervise(
    session: &Session,
    job: &Job,
    object: &serde_json::Value,
    inputs: Inputs,
) -> anyhow::Result<Outcome> {
    let mut stop = pin!(stop_code());
    let lease = Lease::new(session, &job.name);
    let mut creation = pin!(lease.create(object));
    let signal = tokio::select! {
        created = &mut creation => created.map(|()| None)?,
        signal = &mut stop => Some(signal),
    };
    let outcome = match signal {
        Some(signal) => {
            // The Job may exist whatever the answer is.
            let _created = tokio::time::timeout(CREATION_TIMEOUT, creation).await;
            stopped(signal)
        }
        None => tokio::select! {
            outcome = work(session, &lease, job, inputs) => outcome,
            signal = stop => stopped(signal),
            never = lease.renew() => match never {},
        },
    };
    lease.delete().await;
    outcome
}

/// Waits for a signal that ends the run, and returns its exit code. It catches the signals from the call on.
fn stop_code() -> impl Future<Output = std::io::Result<i32>> {
    let stop = signals::stop_signal();
    let hangup = signals::hangup();
    async {
        tokio::select! {
            signal = stop => Ok(if signal? == StopSignal::Interrupt { CODE_INTERRUPTED } else { CODE_TERMINATED }),
            () = hangup => Ok(CODE_HANGUP),
        }
    }
}

fn stopped(code: std::io::Result<i32>) -> anyhow::Result<Outcome> {
    Ok(Outcome { code: code.context("waiting for signals")?, results: None })
}

async fn work(session: &Session, lease: &Lease<'_>, job: &Job, inputs: Inputs) -> anyhow::Result<Outcome> {
    let pod = lease.running_pod().await?;
    let place = Place { session, namespace: session.namespace.clone(), pod, container: Some(CONTAINER) };
    match run_tool(&place, job, Arc::new(inputs)).await {
        Err(err) => Err(lease.explain(err).await),
        outcome => outcome,
    }
}

async fn run_tool(place: &Place<'_>, job: &Job, inputs: Arc<Inputs>) -> anyhow::Result<Outcome> {
    let sent = send(place, inputs.clone()).await.context("sending the files")?;
    let Some(code) = streams::run(place, &job.command).await.context("running the tool")? else {
        if inputs.folder.is_some() {
            tell("the tool was stopped because its output was closed; no files were brought back");
        }
        return Ok(Outcome { code: if output::is_lost() { 1 } else { CODE_BROKEN_PIPE }, results: None });
    };
    if code == CODE_KILLED {
        tell("exit code 137 usually means that the tool ran out of memory (see `--memory`), or lost its Pod");
    }
    let Some(folder) = &inputs.folder else { return Ok(Outcome { code, results: None }) };
    let directory = folder.directory.clone();
    let guest = directory.guest.to_string_lossy().into_owned();
    let tar = ["tar", "cf", "-", "-C", &guest, "."];
    let results = place.receive(&tar, move |archive| Results::stage(archive, &directory, sent)).await;
    let results =
        results.with_context(|| format!("the tool exited with code {code}, but fetching its folder failed"))?;
    Ok(Outcome { code, results: Some(results) })
}

/// Sends the program and the folder, and returns the folder's content as it was sent.
async fn send(place: &Place<'_>, inputs: Arc<Inputs>) -> anyhow::Result<Items> {
    let sending = place.send(&["tar", "xf", "-", "-C", "/"], move |archive| {
        let mut builder = tar::Builder::new(archive);
        inputs.program.pack(&mut builder)?;
        let sent = inputs.folder.as_ref().map(|folder| folder.pack(&mut builder)).transpose()?;
        builder.finish()?;
        Ok(sent.unwrap_or_default())
    });
    sending.await
}

/// Prints a line that cannot be taken for one of the tool's.
fn tell(text: impl AsRef<str>) {
    output::note(format!("dhow: {}", text.as_ref()));
}
