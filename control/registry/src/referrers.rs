//! Lists the manifests whose `subject` is another manifest: its signatures, attestations and other attachments.
//!
//! The list is computed from the repository's directory, so there is no index to keep consistent. A manifest never
//! changes, so its subject is read only once.

use crate::disk::{Digest, Disk};
use crate::route::query_value;
use crate::sweep::names_in;
use crate::{RegistryBody, respond};
use dhow_files::if_found;
use http::header::{self, HeaderName};
use http::{Response, StatusCode, Uri};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::{fs, io};

/// The response header by which a client learns that the registry lists the manifest that it pushed.
pub const OCI_SUBJECT: HeaderName = HeaderName::from_static("oci-subject");

const FILTERS_APPLIED: HeaderName = HeaderName::from_static("oci-filters-applied");

const INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// A page ends before the entry that would take it beyond this size, and links to the next. Clients read 4 MiB.
pub(crate) const PAGE_BYTES_MAX: usize = 1 << 20;

/// A page also ends once this much of manifests has been read for it, even if the filter has rejected them.
const READ_BYTES_MAX: usize = 4 << 20;

/// The subject of each manifest that has been read, both in hex.
#[derive(Default)]
pub(crate) struct Subjects(Mutex<BTreeMap<String, Option<String>>>);

impl Disk {
    /// Serves one page of the referrers of `subject`, ordered by digest. Blocks.
    pub(crate) fn referrers(&self, name: &str, subject: &Digest, uri: &Uri) -> io::Result<Response<RegistryBody>> {
        let query = uri.query().unwrap_or_default();
        let wanted = query_value(query, "artifactType").filter(|wanted| !wanted.is_empty());
        let after = query_value(query, "last").unwrap_or_default();
        let mut entries = Vec::new();
        let mut last = String::new();
        let mut has_more = false;
        let mut page_bytes = 0;
        let mut read_bytes = 0;
        let all = self.referrers_by_subject(name)?.remove(subject.hex()).unwrap_or_default();
        for hex in all.into_iter().filter(|hex| *hex > after) {
            if read_bytes >= READ_BYTES_MAX {
                has_more = true;
                break;
            }
            let Some((entry, size)) = self.descriptor(name, &hex)? else { continue };
            read_bytes += size;
            if wanted.as_ref().is_none_or(|wanted| entry["artifactType"] == *wanted) {
                page_bytes += entry.to_string().len();
                if page_bytes > PAGE_BYTES_MAX && !entries.is_empty() {
                    has_more = true;
                    break;
                }
                entries.push(entry);
            }
            last = hex;
        }
        let next = has_more.then(|| {
            let filter = query.split('&').find(|pair| pair.starts_with("artifactType="));
            let filter = filter.map(|pair| format!("&{pair}")).unwrap_or_default();
            format!("<{}?last={last}{filter}>; rel=\"next\"", uri.path())
        });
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
            if let Some(subject) = self.subject(&hex)? {
                referrers.entry(subject).or_default().push(hex);
            }
        }
        Ok(referrers)
    }

    fn subject(&self, hex: &str) -> io::Result<Option<String>> {
        if let Some(known) = self.subjects.0.lock().get(hex) {
            return Ok(known.clone());
        }
        let Some(bytes) = if_found(fs::read(self.root.join("blobs").join(hex)))? else { return Ok(None) };
        let subject = subject_of(&bytes);
        // A damaged file can be pushed again.
        if Digest::of(&bytes).hex() == hex {
            self.subjects.0.lock().insert(hex.to_owned(), subject.clone());
        }
        Ok(subject)
    }

    /// Forgets the subjects of removed manifests. Blocks.
    pub(crate) fn prune_subjects(&self) -> io::Result<()> {
        let blobs = names_in(&self.root.join("blobs"))?;
        self.subjects.0.lock().retain(|hex, _| blobs.contains(hex));
        Ok(())
    }

    /// Describes a manifest for the list, and returns its size; `None` if it has been removed meanwhile.
    fn descriptor(&self, name: &str, hex: &str) -> io::Result<Option<(Value, usize)>> {
        let media_type = if_found(fs::read_to_string(self.manifests_dir(name).join(hex)))?;
        let bytes = if_found(fs::read(self.root.join("blobs").join(hex)))?;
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
        Ok(Some((entry, bytes.len())))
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
    Some(subject.digest.parse::<Digest>().ok()?.hex().to_owned())
}
