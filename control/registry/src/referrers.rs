//! Lists the manifests whose `subject` is another manifest: its signatures, attestations and other attachments.
//!
//! The list is computed from the repository's manifests, so there is no index to keep consistent.

use crate::disk::{Digest, Disk};
use crate::route::query_value;
use crate::sweep::{names_in, present};
use crate::{RegistryBody, respond};
use http::header::{self, HeaderName};
use http::{Response, StatusCode, Uri};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::{fs, io};

/// The response header by which a client learns that the registry lists the manifest that it pushed.
pub const OCI_SUBJECT: HeaderName = HeaderName::from_static("oci-subject");

const FILTERS_APPLIED: HeaderName = HeaderName::from_static("oci-filters-applied");

const INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// A page ends before the entry that would take it beyond this size, and links to the next. Clients read 4 MiB.
pub(crate) const PAGE_BYTES_MAX: usize = 1 << 20;

impl Disk {
    /// Serves one page of the referrers of `subject`, ordered by digest. Blocks.
    pub(crate) fn referrers(&self, name: &str, subject: &Digest, uri: &Uri) -> io::Result<Response<RegistryBody>> {
        let query = uri.query().unwrap_or_default();
        let wanted = query_value(query, "artifactType").filter(|wanted| !wanted.is_empty());
        let after = query_value(query, "last").unwrap_or_default();
        let (mut entries, mut bytes, mut last, mut next) = (Vec::new(), 0, String::new(), None);
        let all = self.referrers_by_subject(name)?.remove(subject.hex()).unwrap_or_default();
        for hex in all.into_iter().filter(|hex| *hex > after) {
            let Some(entry) = self.descriptor(name, &hex)? else { continue };
            if wanted.as_ref().is_some_and(|wanted| entry["artifactType"] != *wanted) {
                continue;
            }
            bytes += entry.to_string().len();
            if bytes > PAGE_BYTES_MAX && !entries.is_empty() {
                let filter = query.split('&').find(|pair| pair.starts_with("artifactType="));
                let filter = filter.map(|pair| format!("&{pair}")).unwrap_or_default();
                next = Some(format!("<{}?last={last}{filter}>; rel=\"next\"", uri.path()));
                break;
            }
            entries.push(entry);
            last = hex;
        }
        let mut fields = vec![(header::CONTENT_TYPE, INDEX)];
        fields.extend(wanted.map(|_| (FILTERS_APPLIED, "artifactType")));
        fields.extend(next.as_deref().map(|next| (header::LINK, next)));
        let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": entries});
        Ok(respond(StatusCode::OK, &fields, index.to_string().into_bytes()))
    }

    /// Maps each subject in a repository to its referrers, all in hex. Blocks.
    pub(crate) fn referrers_by_subject(&self, name: &str) -> io::Result<BTreeMap<String, Vec<String>>> {
        let mut referrers = BTreeMap::<_, Vec<_>>::new();
        for hex in names_in(&self.manifests_dir(name))? {
            let bytes = present(fs::read(self.root.join("blobs").join(&hex)))?.unwrap_or_default();
            if let Some(subject) = subject_of(&bytes) {
                referrers.entry(subject).or_default().push(hex);
            }
        }
        Ok(referrers)
    }

    /// Describes a manifest for the list; `None` if it has been removed meanwhile.
    fn descriptor(&self, name: &str, hex: &str) -> io::Result<Option<Value>> {
        let media_type = present(fs::read_to_string(self.manifests_dir(name).join(hex)))?;
        let bytes = present(fs::read(self.root.join("blobs").join(hex)))?;
        let Some((media_type, bytes)) = media_type.zip(bytes) else { return Ok(None) };
        let manifest: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        let mut entry = json!({"mediaType": media_type, "digest": format!("sha256:{hex}"), "size": bytes.len()});
        let own_type = manifest["artifactType"].as_str().filter(|own| !own.is_empty());
        if let Some(artifact_type) = own_type.or(manifest["config"]["mediaType"].as_str()) {
            entry["artifactType"] = artifact_type.into();
        }
        // One malformed entry would make clients refuse the whole list.
        if manifest["annotations"].as_object().is_some_and(|all| all.values().all(Value::is_string)) {
            entry["annotations"] = manifest["annotations"].clone();
        }
        Ok(Some(entry))
    }
}

/// The digest of a manifest's subject in hex. The other fields, which can be large, are skipped.
fn subject_of(manifest: &[u8]) -> Option<String> {
    #[derive(serde::Deserialize)]
    struct Manifest {
        subject: Subject,
    }
    #[derive(serde::Deserialize)]
    struct Subject {
        digest: String,
    }
    let Manifest { subject } = serde_json::from_slice(manifest).ok()?;
    subject.digest.strip_prefix("sha256:").map(str::to_owned)
}
