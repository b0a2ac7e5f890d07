//! Plans the files of the projected sources `clusterTrustBundle` and `podCertificate`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use dhow_api::selector::LabelSelector;
use dhow_health::phrase::Phrase;

use crate::k8s::{ClusterTrustBundleProjection, PodCertificateProjection};

/// A ClusterTrustBundle.
#[derive(Clone, Debug, Default)]
pub struct TrustBundle {
    pub signer: String,
    pub labels: Vec<(String, String)>,
    /// Each in PEM, written in one way, so that equal certificates have equal texts.
    pub certificates: Vec<String>,
}

/// A certificate that a Pod needs. Sources that ask for the same one get the same key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CertificateRequest {
    pub signer: String,
    pub key_type: String,
    pub max_seconds: Option<i32>,
    pub annotations: BTreeMap<String, String>,
}

impl CertificateRequest {
    pub(super) fn of(source: &PodCertificateProjection) -> Self {
        Self {
            signer: source.signer_name.clone(),
            key_type: source.key_type.clone(),
            max_seconds: source.max_expiration_seconds,
            annotations: source.user_annotations.clone().unwrap_or_default(),
        }
    }
}

/// A private key and its certificate chain, in PEM.
#[derive(Clone)]
pub struct Credential {
    pub key: String,
    pub chain: String,
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential").finish_non_exhaustive()
    }
}

impl Credential {
    /// Returns the paths and contents of the files that a source names.
    pub(super) fn files<'a>(&self, source: &'a PodCertificateProjection) -> impl Iterator<Item = (&'a str, String)> {
        let files = [
            (&source.credential_bundle_path, format!("{}{}", self.key, self.chain)),
            (&source.key_path, self.key.clone()),
            (&source.certificate_chain_path, self.chain.clone()),
        ];
        files.into_iter().filter_map(|(path, text)| Some((path.as_deref().filter(|path| !path.is_empty())?, text)))
    }
}

/// Returns the certificates of the bundles that a source selects, each once. A missing selector matches nothing.
pub(super) fn anchors(
    source: &ClusterTrustBundleProjection,
    bundles: &BTreeMap<String, TrustBundle>,
) -> Result<String, String> {
    let signer = source.signer_name.as_deref().unwrap_or_default();
    let selected: Vec<&TrustBundle> = match (&source.name, &source.label_selector) {
        (Some(name), _) => bundles.get(name).into_iter().collect(),
        (None, None) => Vec::new(),
        (None, Some(selector)) => {
            let selector = LabelSelector::from_tree(&serde_json::json!(selector)).map_err(|error| error.message)?;
            bundles.values().filter(|it| it.signer == signer && selector.matches_labels(&it.labels)).collect()
        }
    };
    if selected.is_empty() && source.optional != Some(true) {
        return Err(match &source.name {
            Some(name) => format!("{} \"{name}\" not found", Phrase::TrustBundle),
            None => format!("no {} of the signer \"{signer}\" matches the labelSelector", Phrase::TrustBundle),
        });
    }
    let certificates: BTreeSet<&str> = selected.iter().flat_map(|it| &it.certificates).map(String::as_str).collect();
    Ok(certificates.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn bundles_are_selected_by_name_or_by_signer_and_labels() {
        let bundle = |name: &str, signer: &str, is_live: bool, certificates: &str| {
            let labels = vec![("live".to_owned(), is_live.to_string())];
            let certificates = certificates.chars().map(String::from).collect();
            (name.to_owned(), TrustBundle { signer: signer.to_owned(), labels, certificates })
        };
        let bundles = [
            bundle("plain", "", true, "P"),
            bundle("a.io:s:1", "a.io/s", true, "AB"),
            bundle("a.io:s:2", "a.io/s", false, "BC"),
            bundle("b.io:s:1", "b.io/s", true, "X"),
        ]
        .into();
        for (source, expected) in [
            (json!({"name": "plain"}), Some("P")),
            (json!({"name": "other"}), None),
            (json!({"name": "other", "optional": true}), Some("")),
            (json!({"signerName": "a.io/s", "labelSelector": {}}), Some("ABC")),
            (json!({"signerName": "a.io/s", "labelSelector": {"matchLabels": {"live": "true"}}}), Some("AB")),
            (json!({"signerName": "a.io/s"}), None),
            (json!({"signerName": "a.io/s", "optional": true}), Some("")),
        ] {
            let found = anchors(&serde_json::from_value(source.clone()).unwrap(), &bundles);
            assert_eq!(found.ok().as_deref(), expected, "{source}");
        }
    }
}
