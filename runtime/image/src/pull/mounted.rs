//! Pulls images whose layers each hold one directory. Such a layer is unpacked alone, once for all images that have it.

use std::collections::BTreeSet;

use super::{Pull, PullError};
use crate::IMAGE_BYTES_MAX;
use crate::archive::{Archive, LIMITS, Limits};
use crate::manifest::{DIRECTORY, Defaults, Descriptor, MOUNTED_LAYERS_MAX, clean, digest_of};
use crate::store::{MountedLayer, Parts, Unpacked};

/// Returns the name of the program in `/bin` if the layers can be mounted. Otherwise they are merged, as when another
/// tool has added one.
pub(crate) fn command_of<'a>(program: Option<&'a str>, layers: &[Descriptor]) -> Option<&'a str> {
    let directories: Vec<&String> = layers.iter().map(|it| it.annotations.get(DIRECTORY)).collect::<Option<_>>()?;
    let is_mountable = *directories.first()? == "/"
        && directories.len() <= MOUNTED_LAYERS_MAX
        && directories.iter().all(|path| **path == format!("/{}", clean(path)))
        && BTreeSet::from_iter(&directories).len() == directories.len();
    program?.strip_prefix("bin/")?.strip_suffix(".wasm").filter(|_| is_mountable)
}

impl Pull<'_> {
    /// Stores the layers that [`command_of`] has accepted.
    pub(super) async fn mounted(
        &mut self,
        command: &str,
        defaults: Defaults,
        descriptors: &[Descriptor],
    ) -> Result<Parts, PullError> {
        let size = descriptors.iter().fold(0_u64, |sum, layer| sum.saturating_add(layer.size));
        if size > IMAGE_BYTES_MAX {
            return Err(PullError::TooLarge { name: self.name.to_owned(), size });
        }
        let mut layers = Vec::new();
        let mut limits = LIMITS;
        for descriptor in descriptors {
            let layer = self.mounted_layer(descriptor, limits).await?;
            limits.unpacked_bytes = limits.unpacked_bytes.saturating_sub(layer.size);
            layers.push(layer);
        }
        let program = layers[0].commands.get(command).cloned().ok_or_else(|| PullError::NotWasm {
            name: self.name.to_owned(),
            found: format!("its first layer lacks the entry point `/bin/{command}.wasm`"),
        })?;
        Ok(Parts { defaults, ..Parts::mounted(program, layers) })
    }

    async fn mounted_layer(&mut self, descriptor: &Descriptor, limits: Limits) -> Result<MountedLayer, PullError> {
        self.check(descriptor)?;
        let directory = descriptor.annotations[DIRECTORY].clone();
        let digest = digest_of(format!("{} at {directory}", descriptor.digest).as_bytes());
        if let Some(known) = self.store.known_layer(&digest).await?
            && !known.commands.values().chain([&digest]).any(|part| self.store.is_damaged(part))
        {
            return Ok(known);
        }
        let (scratch, paths) = self.fetched(std::slice::from_ref(descriptor)).await?;
        let unpacked = self.unpack(scratch, move |dir| {
            let mut archive = Archive::open(paths, limits)?;
            let all = dir.join("all");
            // These layers have one fixed time. Web servers derive ETags from it, and would hide a change of a file.
            archive.keeps_times = false;
            let size = archive.unpack(dir, &all)?;
            Ok((Unpacked::seal(all)?, size))
        });
        let ((all, size), _scratch) = unpacked.await?;
        let commands =
            if directory == "/" { self.store.adopt_commands(all.dir.clone()).await? } else { Default::default() };
        let layer = MountedLayer { digest, size, directory, commands };
        self.store.adopt_layer(&layer, all).await?;
        Ok(layer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layers_are_mounted_only_if_each_names_its_own_directory() {
        let node = Some("bin/node.wasm");
        for (program, directories, expected) in [
            (node, "/ /app/node_modules /app", Some("node")),
            (Some("node.wasm"), "/ /app", None),
            (None, "/ /app", None),
            (node, "/ /app -", None),
            (node, "/app /", None),
            (node, "/ /app /app", None),
            (node, "/ app", None),
            (node, "/ /../app", None),
            (node, "/ /1 /2 /3 /4 /5 /6 /7 /8", None),
        ] {
            let layer = |path: &str| Descriptor {
                annotations: (path != "-").then(|| (DIRECTORY.to_owned(), path.to_owned())).into_iter().collect(),
                ..Descriptor::of("", b"")
            };
            let layers: Vec<_> = directories.split(' ').map(layer).collect();
            assert_eq!(command_of(program, &layers), expected, "{directories}");
        }
    }
}
