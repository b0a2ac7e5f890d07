//! `dhow build`: builds each component of a project with its own toolchain.

use crate::output;
use crate::project::{self, Project, build};
use dhow_languages::recipe::Profile;

pub(crate) async fn run(args: project::Args) -> anyhow::Result<()> {
    let project = Project::find(&args.directory, Profile::Release)?;
    for component in &project.components {
        let image = build::interruptible(component).await?;
        if let Some(err) = &image.problem {
            output::note(format!("warning: {err}"));
        }
        let path =
            std::env::current_dir().ok().and_then(|here| image.path.strip_prefix(here).ok().map(ToOwned::to_owned));
        let path = path.filter(|path| !path.as_os_str().is_empty()).unwrap_or(image.path);
        output::line(format!("{}: {}", component.name, path.display()));
    }
    Ok(())
}
