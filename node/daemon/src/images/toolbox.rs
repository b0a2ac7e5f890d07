//! The toolbox as a built-in image, which can stand in for `busybox`.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use dhow_image::{Defaults, Image, Reference};
use parking_lot::Mutex;

use crate::images::built_in::BuiltIn;

/// The image that the toolbox replaces if it has no WebAssembly program. Many manifests use it for a shell or `wget`.
pub(crate) const BUSYBOX: &str = "busybox";
/// How long it is known that a registry has no such program, for pods that take an image that is present.
const ABSENT_FOR: Duration = Duration::from_secs(600);
/// Names of which that is remembered; when it is full, it starts over.
const ABSENT_MAX: usize = 64;

/// The program, as an image of the node.
pub(crate) struct Toolbox {
    pub(crate) built_in: BuiltIn,
    /// The images that it stands in for, and since when.
    absent: Mutex<BTreeMap<String, Instant>>,
}

impl Toolbox {
    /// To be kept in this directory.
    pub(crate) fn new(dir: &Path) -> Self {
        Self { built_in: BuiltIn::toolbox(dir), absent: Mutex::default() }
    }

    /// The toolbox in the place of another image; without a command it is a shell.
    pub(crate) async fn stand_in(&self, name: &str) -> io::Result<Image> {
        let image = self.built_in.image().await?;
        let mut absent = self.absent.lock();
        if absent.len() >= ABSENT_MAX {
            absent.clear();
        }
        absent.insert(name.to_owned(), Instant::now());
        Ok(Image { defaults: Defaults { args: vec!["sh".to_owned()], ..Defaults::default() }, ..image })
    }

    /// Whether a registry was asked for this image a while ago, and had no program.
    pub(crate) fn stands_in_for(&self, name: &str) -> bool {
        let absent = self.absent.lock();
        absent.get(name).is_some_and(|since| since.elapsed() < ABSENT_FOR)
    }
}

/// Whether the toolbox may stand in for an image: for `busybox` of the cluster's registry or of Docker Hub.
pub(crate) fn may_stand_in_for(name: &str) -> bool {
    let name = name.split('@').next().unwrap_or_default();
    let Ok(name) = Reference::parse(name).map(|name| name.normalized()) else { return false };
    match name.registry {
        None => name.repository == BUSYBOX,
        Some(_) => name.is_on_docker_hub() && name.repository.strip_prefix("library/") == Some(BUSYBOX),
    }
}

/// Whether an image is the toolbox, which hears a terminal's keys as bytes.
pub(crate) fn is_toolbox(image: &Image) -> bool {
    image.reference == dhow_toolbox::IMAGE
}

/// Whether an `imageID` names the toolbox of any release.
pub(crate) fn is_toolbox_id(id: &str) -> bool {
    id.split_once('@').is_some_and(|(name, _)| dhow_toolbox::is_image(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_toolbox_stands_in_for_busybox_alone() {
        for (name, expected) in [
            ("busybox", true),
            ("busybox:1.36", true),
            ("docker.io/library/busybox:latest", true),
            ("docker.io/busybox@sha256:a", true),
            ("index.docker.io/busybox", true),
            ("registry.example/busybox", false),
            ("team/busybox", false),
            ("busybox-extras", false),
            ("alpine", false),
        ] {
            assert_eq!(may_stand_in_for(name), expected, "{name}");
        }
    }
}
