//! Decides whose limits apply to a push.

use super::Images;
use dhow_api::meta;
use dhow_api::quantity::Quantity;
use dhow_api::status::{ApiError, Reason};
use dhow_gate::User;
use dhow_gate::write::View;
use dhow_registry::{Owner, Space};
use dhow_state::{Key, Object};

/// The annotation of a Namespace that limits the size of the repositories `NAMESPACE/…`.
const IMAGE_STORAGE: &str = "dhow.dev/image-storage";

pub(super) fn of_push(path: &str, user: &User, view: &dyn View) -> Result<Owner, ApiError> {
    let namespace = dhow_registry::namespace_in(path).and_then(|name| view.get(&Key::new("namespaces", "", name)));
    let Some(namespace) = namespace else { return Ok(Owner::Caller(user.tenant().to_owned())) };
    Ok(Owner::Namespace { bytes_max: limit_of(&namespace)? })
}

/// Returns the use and the limits of a namespace's repositories on this member, if it has any. Blocks.
pub(crate) fn space_of(images: &Images, namespace: &Object) -> Result<Option<Space>, ApiError> {
    // A malformed limit refuses every push, with its own message.
    let Ok(bytes_max) = limit_of(namespace) else { return Ok(None) };
    let space = images.registry.space(&namespace.key.name, bytes_max);
    space.map_err(|error| ApiError::internal(format!("reading the registry's files: {error}")))
}

fn limit_of(namespace: &Object) -> Result<Option<u64>, ApiError> {
    let parse = |text: &str| {
        Quantity::parse(text).ok().and_then(|size| u64::try_from(size.value()).ok()).ok_or_else(|| {
            let name = &namespace.key.name;
            let message = format!("namespace `{name}` has `{IMAGE_STORAGE}: {text}`: set it to a size, such as `10Gi`");
            ApiError::new(403, Reason::Forbidden, message)
        })
    };
    meta::annotation(&namespace.metadata(), IMAGE_STORAGE).map(parse).transpose()
}

/// Returns the UID of the namespace that owns a repository, if it exists.
pub(super) fn uid_of(repository: &str, view: &dyn View) -> Option<String> {
    Some(view.get(&Key::new("namespaces", "", repository.split_once('/')?.0))?.index.uid.to_string())
}
