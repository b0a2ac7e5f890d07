/// Runs a blocking task of tokio as an ordinary one.
#[cfg(target_os = "wasi")]
fn spawn_without_thread(task: Task, runtime: &Handle) -> Result<(), SpawnError> {
    // Writes to files are mandatory: they must happen even if the runtime ends first.
    if task.mandatory == Mandatory::Mandatory {
        task.run();
    } else {
        runtime.spawn(async move { task.run() });
    }
    Ok(())
}
