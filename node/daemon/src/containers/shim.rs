//! Applies the settings of containerd's Wasm shims to a container, and reports those that have no effect.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::iter;
use std::path::Path;
use std::sync::Arc;

use dhow_agent::entry::Notice;
use dhow_agent::env::{self, Objects};
use dhow_agent::k8s::{Container, Pod};
use dhow_agent::{ContainerRef, EventKind, StartFault, shim};
use dhow_engine::Program;
use dhow_image::Image;
use dhow_runtime_contract::{ContainerSpec, EntryPoint};

use crate::containers::{Containers, commands, entry};
use crate::images::toolbox::is_toolbox;
use crate::volumes::container_files::ContainerFiles;

/// Removes the components of a Spin application that the environment does not select.
pub(super) fn retain_components(image: Arc<Image>, env: &[(String, String)]) -> Result<Arc<Image>, StartFault> {
    let all = || iter::once(&*image).chain(&image.others);
    let components = || all().filter_map(|one| one.defaults.spin.as_deref());
    let ids: Vec<&str> = components().map(|component| component.id.as_str()).collect();
    if ids.is_empty() {
        return Ok(image);
    }
    let Some(retained) = shim::retained(env, &ids).map_err(StartFault::Config)? else { return Ok(image) };
    let is_retained = |one: &&Image| one.defaults.spin.as_ref().is_some_and(|it| retained.contains(&it.id.as_str()));
    let mut kept: Vec<Image> =
        all().filter(is_retained).map(|one| Image { others: Vec::new(), ..one.clone() }).collect();
    if let Some(first) = kept.iter_mut().filter_map(|one| one.defaults.spin.as_mut()).find(|it| it.serves_http()) {
        Arc::make_mut(first).static_responses = components().flat_map(|it| &it.static_responses).cloned().collect();
    }
    let first = kept.remove(0);
    Ok(Arc::new(Image { others: kept, ..first }))
}

/// Adds the application variables that a container for Spin's shim sets without their prefix.
pub(super) fn add_variables(
    (pod, container): (&Pod, &Container),
    image: &Image,
    objects: &Objects,
    env: &mut Vec<(String, String)>,
) {
    if shim::is_for_spin(pod, container) {
        let components = iter::once(image).chain(&image.others).filter_map(|one| one.defaults.spin.as_deref());
        let added = shim::prefixed_variables(components, env, |name| env::declares(container, objects, name));
        env.extend(added);
    }
}

/// Sets the ports of a container's programs, of which `spec` describes the first, and reports unused variables.
pub(super) fn apply(
    containers: &Containers,
    (pod, at): (&Pod, &ContainerRef),
    container: &Container,
    program: &Program,
    spec: &mut ContainerSpec,
    others: &[ContainerSpec],
) {
    let mut components = iter::once(&*spec).chain(others).filter_map(|spec| spec.spin.as_ref());
    if program.entry() == EntryPoint::Http || components.any(|component| component.serves_http()) {
        let (ports, warnings) = shim::http_ports(pod, container, &spec.env);
        spec.http_ports = ports;
        entry::report(containers, (pod, at), warnings);
    }
    entry::report(containers, (pod, at), shim::unused_variables(pod, container, &spec.env));
}

/// Reports the files that Spin's shim would read. Refuses a `command` that names a file with another program, and
/// reports one that names a missing file where it could have meant another program.
pub(super) async fn check_files(
    containers: &Containers,
    (pod, at): (&Pod, &ContainerRef),
    container: &Container,
    image: &Image,
    (spec, view): (&ContainerSpec, &ContainerFiles),
) -> Result<(), StartFault> {
    let is_application = image.defaults.spin.is_some();
    let unread = match (shim::is_for_spin(pod, container), is_application) {
        (false, _) => &[][..],
        (true, true) => &[shim::RUNTIME_CONFIG],
        (true, false) => &[shim::RUNTIME_CONFIG, shim::MANIFEST],
    };
    let named = dhow_agent::entry::named(container).map(|(file, _)| file).filter(|file| file.ends_with(".wasm"));
    let named = named.filter(|_| !is_application && !is_toolbox(image));
    let named = named.filter(|_| commands::named(containers, image, &spec.args).is_none());
    let named = named.map(|file| Path::new(spec.working_dir.as_deref().unwrap_or("/")).join(file));
    if (view.mounts.is_empty() && view.image.is_empty()) || (unread.is_empty() && named.is_none()) {
        return Ok(());
    }
    let has_files = image.files.is_some();
    let view = view.clone();
    let program = image.path.clone();
    let look = move || {
        let is_other = |path: &Path| {
            let found = view.open(&path.to_string_lossy()).ok()?;
            Some(differ(&found.path(), &program).unwrap_or(false))
        };
        let mut missing = None;
        if let Some(named) = named {
            match is_other(&named) {
                Some(true) => {
                    return Err(format!(
                        "the `command` names `{}`, which is not the image's program; put that file into the image as \
                         `/bin/NAME.wasm`, or make it the image's `ENTRYPOINT`",
                        named.display()
                    ));
                }
                None if has_files || view.is_mounted(&named.to_string_lossy()) => {
                    // As for the further programs, the directory does not matter.
                    let at_root = Path::new("/").join(named.file_name().unwrap_or_default());
                    missing = (is_other(&at_root) != Some(false)).then_some(named);
                }
                _ => {}
            }
        }
        Ok((missing, Vec::from_iter(unread.iter().filter(|(path, _)| view.open(path).is_ok()))))
    };
    let (missing, found) = containers.mounter.on_disk(&spec.namespace, look).await.map_err(StartFault::Create)?;
    entry::report(containers, (pod, at), missing.map(|file| not_found(container, &file)));
    entry::report(containers, (pod, at), found.into_iter().map(|(path, why)| shim::ignored(container, path, why)));
    Ok(())
}

fn not_found(container: &Container, file: &Path) -> Notice {
    let message = format!(
        "Container \"{}\" has no file `{:.200}`, so the image's main program runs; correct or remove its `command`",
        container.name,
        file.to_string_lossy()
    );
    Notice { kind: EventKind::Warning, reason: "CommandNotFound", message }
}

/// Compares the content of two files. Blocks.
fn differ(one: &Path, other: &Path) -> io::Result<bool> {
    let one = File::open(one)?;
    let mut other = File::open(other)?;
    if one.metadata()?.len() != other.metadata()?.len() {
        return Ok(true);
    }
    let mut one = BufReader::with_capacity(64 << 10, one);
    let mut theirs = Vec::new();
    loop {
        let ours = one.fill_buf()?;
        theirs.resize(ours.len(), 0);
        other.read_exact(&mut theirs)?;
        if ours.is_empty() || ours != theirs {
            return Ok(!ours.is_empty());
        }
        one.consume(theirs.len());
    }
}
