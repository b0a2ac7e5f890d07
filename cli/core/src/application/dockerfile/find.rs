//! Chooses the Dockerfile that builds the application for production.

use super::{Image, Listing, base_name, stages};
use dhow_languages::sources::{Folder, join, parent, regex};
use dhow_types::ColdSort as _;

/// The names of Dockerfiles, at the top or in the folders in which projects keep them.
const PATH: &str = r"(?i)^((\.?docker[\w-]*|build|ci|containers?|deploy\w*|infra|ops|packaging)/([^/]+/){0,2})?([\w.-]+\.(docker|container)file|(docker|container)file([._-][\w.-]+)?)$";

/// The words in the paths of those that build something else.
const UNRELATED: &str =
    r"(?i)(^|[/._-])(debug|dev|develop|development|dockerignore|docs?|e2e|examples?|lint|local|md|tests?)($|[/._-])";

/// The Dockerfiles that are read. Further ones are not considered.
const CANDIDATES_MAX: usize = 16;

/// Returns an empty image if there is no Dockerfile, or if it cannot be read. An omission then gives the reason.
pub(in crate::application) fn find(folder: Folder<'_>, listing: &Listing) -> Image {
    let [is_dockerfile, unrelated, production] = [PATH, UNRELATED, r"(?i)\bprod(uction)?\b"].map(regex);
    let is_candidate = |path: &&String| {
        let lower = path.to_ascii_lowercase();
        ["dockerfile", "containerfile"].iter().any(|it| lower.contains(it))
            && is_dockerfile.is_match(path)
            && !unrelated.is_match(path)
    };
    let mut paths: Vec<_> = folder.paths.iter().filter(is_candidate).collect();
    paths.cold_sort_by_key(|path| {
        let is_default = matches!(base_name(path), "Dockerfile" | "Containerfile" | "default.Dockerfile");
        (path.contains('/'), !production.is_match(path), !is_default, !path.contains("docker/"), path.to_string())
    });
    let mut failure = None;
    let mut images = Vec::new();
    for path in paths.into_iter().take(CANDIDATES_MAX) {
        match stages::read(path, folder, listing) {
            Ok(image) if !path.contains('/') => return image,
            Ok(image) => images.extend(Some(image).filter(|image| builds_project(image, listing))),
            Err(omission) if !path.contains('/') => return Image { omissions: vec![omission], ..Image::default() },
            Err(omission) => failure = failure.or(Some(omission)),
        }
    }
    let server = images.iter().position(|image| !image.ports.is_empty());
    images
        .into_iter()
        .nth(server.unwrap_or(0))
        .unwrap_or_else(|| Image { omissions: Vec::from_iter(failure), ..Image::default() })
}

/// A Dockerfile in a subfolder may have that folder as its context, or build a database or a proxy.
fn builds_project(image: &Image, listing: &Listing) -> bool {
    let own = parent(&image.path);
    let count = |context: &str| image.sources.iter().filter(|it| listing.has(&join(context, it))).count();
    let manifest =
        regex(r"^$|(^|/)(go\.mod|Cargo\.toml|package\*?\.json\*?|pyproject\.toml|Pipfile|requirements[\w.-]*)$");
    count("") >= count(own) && image.sources.iter().any(|path| manifest.is_match(path))
}
