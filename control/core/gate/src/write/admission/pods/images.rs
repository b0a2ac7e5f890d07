//! Admission of a Pod's images. It also covers images that a node already has, for which the registry is not asked.

use crate::access::registry::{images, owner_of_image};
use crate::write::admission::Attributes;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};

/// Rejects a Pod that newly refers to an image that another namespace owns.
pub(crate) fn admit(attributes: &Attributes<'_>, pod: &Tree) -> Result<Vec<String>, ApiError> {
    for image in images(pod) {
        let owner = owner_of_image(image, attributes.ctx.view).filter(|owner| *owner != meta::namespace(pod));
        if let Some(owner) = owner
            && !attributes.old.is_some_and(|old| images(old).any(|known| known == image))
        {
            let why = format!(
                "image `{image}` belongs to the namespace `{owner}`, which has strict isolation; push shared images to \
                 a repository outside `{owner}/`"
            );
            return Err(ApiError::refused("pods", meta::name(pod), &why));
        }
    }
    Ok(Vec::new())
}
