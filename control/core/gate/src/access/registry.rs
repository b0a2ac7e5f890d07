//! Authorizes requests to the cluster's registry. A namespace with strict isolation owns the repositories
//! `NAMESPACE/…`, and a node pulls only from the repositories that its Pods name, and releases of Dhow.

use super::authorize::{MEMBERS, contains};
use super::user::{AUTHENTICATED, User};
use super::{pods, rbac};
use crate::request::{RequestInfo, Target, Verb};
use crate::view::View;
use dhow_api::{Tree, meta};
use dhow_net_types::{ISOLATION_LABEL, ISOLATION_STRICT};
use dhow_state::Key;

/// The repository from which agents update themselves. `kube-system` owns it, with or without strict isolation.
pub const RELEASES: &str = "kube-system/dhow-release";

/// With the name of a namespace, the list of the images that it owns.
const IMAGES_OF: &str = "/dhow/v1/images/";

/// RBAC, except that an owned repository is open only to those who can create Pods in its namespace, and to rules whose
/// URL names that namespace. A rule for `/v2/*` does not reach it. Every user may read `/v2/`, which is empty: tools
/// check a login with it.
pub(super) fn roles_allow(user: &User, info: &RequestInfo, view: &dyn View) -> bool {
    let owner = match &info.target {
        Target::Path(path) if path == "/v2/" && info.verb == Verb::Get && user.is_in(AUTHENTICATED) => return true,
        Target::Path(path) if path.starts_with(IMAGES_OF) => {
            owner(&format!("{}/", &path[IMAGES_OF.len()..]), view).map(str::to_owned)
        }
        Target::Path(path) => parse(path).and_then(|(repository, _)| owner(&repository, view).map(str::to_owned)),
        Target::Resource(_) => None,
    };
    let Some(namespace) = owner else { return rbac::allows(user, info, view) };
    rbac::allows(user, &rbac::ask("create", "", "pods", (&namespace, "")), view)
        || rbac::allows_below(user, info, &format!("/v2/{namespace}/"), view)
}

/// Whether a node may read a path of the registry. The unit is the repository, because a pull also needs blobs,
/// manifests and signatures that the Pod does not name.
pub(super) fn node_may_pull(node: &str, path: &str, view: &dyn View) -> bool {
    let Some((repository, part)) = parse(path) else { return matches!(path, "/v2" | "/v2/") };
    if repository == RELEASES {
        return part == Part::Content;
    }
    part == Part::Content
        && pods::any_on(node, owner(&repository, view), ("image", &repository), view, |pod| {
            contains(pod.json(), repository.as_bytes())
                && images(&pod.only("spec")).any(|image| repository_of(image, view) == Some(&repository))
        })
}

/// The namespace that owns the repository of an image, if there is one.
pub(crate) fn owner_of_image<'a>(image: &'a str, view: &dyn View) -> Option<&'a str> {
    owner(repository_of(image, view)?, view)
}

/// The images of a Pod's containers and volumes.
pub fn images(pod: &Tree) -> impl Iterator<Item = &str> {
    let lists = ["spec.initContainers", "spec.containers", "spec.ephemeralContainers"];
    let containers = lists.into_iter().flat_map(|list| meta::list(pod, list)).map(|one| meta::text(one, "image"));
    containers.chain(meta::list(pod, "spec.volumes").iter().map(|volume| meta::text(volume, "image.reference")))
}

fn owner<'a>(repository: &'a str, view: &dyn View) -> Option<&'a str> {
    let (namespace, _) = repository.split_once('/')?;
    if repository == RELEASES {
        return Some(namespace);
    }
    let found = view.get(&Key::new("namespaces", "", namespace))?;
    (found.index.label(ISOLATION_LABEL) == Some(ISOLATION_STRICT)).then_some(namespace)
}

/// The repository of an image of the cluster's registry; `None` if the name starts with another host.
fn repository_of<'a>(image: &'a str, view: &dyn View) -> Option<&'a str> {
    Some(cluster_image(image, view)?.repository)
}

/// The parts of the name of an image in the cluster's registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterImage<'a> {
    pub repository: &'a str,
    /// `latest` if the name has neither a tag nor a digest.
    pub tag: Option<&'a str>,
    /// If it is present, nodes pull it instead of the tag.
    pub digest: Option<&'a str>,
}

/// Splits an image's name. Returns `None` if it starts with the host of another registry.
pub fn cluster_image<'a>(image: &'a str, view: &dyn View) -> Option<ClusterImage<'a>> {
    let name = match image.split_once('/') {
        Some((host, rest)) if host.contains(['.', ':']) || host == "localhost" => {
            is_api_server(host, view).then_some(rest)?
        }
        _ => image,
    };
    let (name, digest) = name.split_once('@').map_or((name, None), |(name, digest)| (name, Some(digest)));
    let (repository, tag) = name.split_once(':').map_or((name, None), |(repository, tag)| (repository, Some(tag)));
    Some(ClusterImage { repository, tag: tag.or(digest.is_none().then_some("latest")), digest })
}

/// Returns whether `host` or `host:port` names a control node at the port of its API. A name from `--tls-san` also
/// counts at port 443, where a load balancer may serve it.
fn is_api_server(authority: &str, view: &dyn View) -> bool {
    let (host, port) = authority.split_once(':').unwrap_or((authority, "443"));
    // Nodes compare ports as numbers.
    let port = port.trim_start_matches(['+', '0']);
    view.list(MEMBERS).iter().any(|member| {
        let member = member.tree();
        let (ip, own_port) = meta::text(&member, "spec.address").rsplit_once(':').unwrap_or_default();
        let is_host = |name: &str| name.eq_ignore_ascii_case(host);
        let is_extra = meta::list(&member, "spec.names").iter().filter_map(Tree::as_str).any(is_host);
        let is_own = [ip, meta::text(&member, "spec.host"), "localhost", "127.0.0.1"].into_iter().any(is_host);
        (port == own_port && (is_own || is_extra)) || (port == "443" && is_extra)
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    /// Manifests, blobs and referrers.
    Content,
    /// The list of tags, and uploads.
    Other,
}

/// The repository in a path. It must agree with the registry's own parser, also on surplus slashes.
fn parse(path: &str) -> Option<(String, Part)> {
    let parts: Vec<&str> = path.strip_prefix("/v2/")?.trim_matches('/').split('/').collect();
    match &parts[..] {
        [name @ .., "tags", "list"] | [name @ .., "blobs", "uploads"] | [name @ .., "blobs", "uploads", _] => {
            Some((name.join("/"), Part::Other))
        }
        [name @ .., "manifests" | "blobs" | "referrers", _] => Some((name.join("/"), Part::Content)),
        _ => None,
    }
}
