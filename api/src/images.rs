//! Digests of images: the records of the cluster's registry, and the images that a revision pins.

use crate::{Tree, meta};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;

/// The resource of the registry's records. No kind has it.
pub const RECORDS: &str = "images.dhow.dev";
/// The annotation of a ControllerRevision and of its Pods that has their [`Pins`]: `IMAGE@DIGEST`, separated by commas.
pub const PINNED: &str = "dhow.dev/pinned-images";

/// Digests by the name of an image, as a Pod's spec has it.
pub type Pins = BTreeMap<String, String>;

/// Returns the name of the record for a tag, or for a digest that was pushed as such.
pub fn record_name(repository: &str, reference: &str) -> String {
    hex::encode(Sha256::digest(format!("{repository}\n{reference}").as_bytes()))
}

/// Splits the value of [`PINNED`] into images and their digests, and leaves out malformed entries.
pub fn entries(annotation: &str) -> impl Iterator<Item = (&str, &str)> {
    annotation.split(',').filter_map(with_digest)
}

/// Reads the pins of a Pod or a ControllerRevision.
pub fn pins(object: &Tree) -> Pins {
    let entries = entries(meta::annotation(object, PINNED).unwrap_or_default());
    entries.map(|(image, digest)| (image.to_owned(), digest.to_owned())).collect()
}

/// Replaces the pins of a Pod or a ControllerRevision.
pub fn set_pins(object: &mut Tree, pins: &Pins) {
    if !pins.is_empty() {
        let entries: Vec<String> = pins.iter().map(|(image, digest)| format!("{image}@{digest}")).collect();
        meta::set_annotation(object, PINNED, &entries.join(","));
    } else if let Some(Tree::Object(annotations)) = meta::at_mut(object, "metadata.annotations") {
        annotations.retain(|key, _| key != PINNED);
    }
}

/// Returns whether an image is named by a tag, which its registry can give to another image.
pub fn is_pinnable(image: &str) -> bool {
    !image.is_empty() && !image.contains(['@', ',']) && !image.starts_with("file://")
}

/// Returns the images that the containers of a Pod have pulled, with their digests. Built-in images are left out.
pub fn pulled(pod: &Tree) -> impl Iterator<Item = (&str, &str)> {
    let lists = ["status.initContainerStatuses", "status.containerStatuses"];
    lists.into_iter().flat_map(|list| meta::list(pod, list)).filter_map(|container| {
        let (repository, digest) = with_digest(meta::text(container, "imageID"))?;
        (!repository.starts_with("dhow.dev/")).then(|| (meta::text(container, "image"), digest))
    })
}

/// Shortens a digest for people.
pub fn short(digest: &str) -> &str {
    digest.get(.."sha256:".len() + 12).unwrap_or(digest)
}

fn with_digest(text: &str) -> Option<(&str, &str)> {
    let (name, digest) = text.split_once('@')?;
    let hex = digest.strip_prefix("sha256:")?;
    (hex.len() == 64 && hex.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))).then_some((name, digest))
}
