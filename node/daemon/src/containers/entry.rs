//! Gives a container the entry point that its manifest asks for.

use dhow_agent::entry::{self, Entry, Exports, Function, Notice};
use dhow_agent::k8s::{Container, Pod};
use dhow_agent::{ContainerRef, PodEvent, StartFault};
use dhow_engine::Program;
use dhow_image::Image;
use dhow_runtime_contract::EntryPoint;

use crate::containers::Containers;
use crate::events::warning;

/// Chooses the entry point, and reports the unused ones.
pub(super) fn choose<'a>(
    containers: &Containers,
    (pod, at): (&Pod, &ContainerRef),
    container: &'a Container,
    image: &'a Image,
    program: &Program,
) -> Result<Entry<'a>, StartFault> {
    // The manifest of a Spin application says how its components are entered.
    let is_spin = image.defaults.spin.is_some();
    let exports = match program.entry() {
        EntryPoint::Command => Exports::OnlyCommand,
        _ if is_spin || !program.exports_run() => Exports::OnlyHandlers,
        EntryPoint::Events => Exports::EventsAndRun,
        EntryPoint::Http if program.as_service().is_some() => Exports::Service,
        EntryPoint::Http => Exports::AlsoCommand,
    };
    let function = entry::named(container).map_or(image.defaults.function.as_deref(), |(_, function)| function);
    let function = function.map(|name| Function { name, is_callable: !is_spin && program.as_function(name).is_some() });
    let (entry, notice) = entry::choose(pod, container, exports, function).map_err(StartFault::Create)?;
    report(containers, (pod, at), notice);
    Ok(entry)
}

/// Returns the program with that entry point, and the best code that exists now.
pub(super) fn enter(program: &Program, entry: Entry<'_>) -> Program {
    let entered = match entry {
        Entry::Serve => Some(program.clone()),
        Entry::ServeAndRun => program.as_service(),
        Entry::RunCommand => program.as_command(),
        Entry::Call(name) => program.as_function(name),
    };
    entered.expect("both compiles of a program have the entry point that was chosen")
}

pub(super) fn report(
    containers: &Containers,
    (pod, at): (&Pod, &ContainerRef),
    notices: impl IntoIterator<Item = Notice>,
) {
    for Notice { kind, reason, message } in notices {
        containers.events.record(PodEvent { kind, ..warning(pod, &at.uid, reason, message) });
    }
}
