//! The list of the Pods that a device keeps.

use dhow_api::{Tree, meta, validate};
use serde::{Deserialize, Serialize};

use super::KEPT;

/// The longest report. An agent leaves out the Pods that do not fit, and keeps them all the same.
pub const BYTES_MAX: usize = 16 << 10;
/// The images, and the objects, that are listed for one Pod.
const LISTED_MAX: usize = 8;
/// The longest name of an image or object.
const WORD_BYTES_MAX: usize = 320;

/// A Pod that a device keeps, and its differences from the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Kept {
    pub namespace: String,
    pub daemon_set: String,
    pub pod: String,
    /// The hash of its template.
    pub revision: String,
    pub images: Vec<String>,
    /// The hash of the template of the store's Pod; `None` if the store has no Pod for the node.
    pub stored: Option<String>,
    /// The objects that the store lacks or has with another content, as `RESOURCE/NAME`.
    pub objects: Vec<String>,
}

impl Kept {
    /// Reads the report of a Node.
    pub fn of(node: &Tree) -> Vec<Self> {
        meta::annotation(node, KEPT).and_then(|text| Self::parse(text).ok()).unwrap_or_default()
    }

    /// Parses a report. People paste its words into commands, so it may have only plain names.
    pub fn parse(text: &str) -> Result<Vec<Self>, String> {
        let all: Vec<Self> = serde_json::from_str(text).map_err(|error| error.to_string())?;
        if all.iter().all(Self::is_valid) { Ok(all) } else { Err("must have only a few, plain names".to_owned()) }
    }

    /// Returns the annotation's value, or `None` if there is nothing to report.
    pub fn report(all: impl IntoIterator<Item = Self>) -> Option<String> {
        let mut listed: Vec<Self> = all.into_iter().map(Self::shortened).filter(Self::is_valid).collect();
        loop {
            listed.first()?;
            let text = serde_json::json!(listed).to_string();
            if text.len() <= BYTES_MAX {
                return Some(text);
            }
            listed.pop();
        }
    }

    /// Describes the differences, in the same words for all devices that have the same ones.
    pub fn describe(&self) -> String {
        let own = format!("revision {} ({})", self.revision, self.images.join(", "));
        let release = match &self.stored {
            None => format!("{own}, for which the cluster has no Pod"),
            Some(stored) if *stored == self.revision => own,
            Some(stored) => format!("{own} instead of {stored}"),
        };
        if self.objects.is_empty() { release } else { format!("{release}, with its own {}", self.objects.join(", ")) }
    }

    fn shortened(mut self) -> Self {
        for list in [&mut self.images, &mut self.objects] {
            list.retain(|word| is_word(word));
            list.truncate(LISTED_MAX);
        }
        self
    }

    fn is_valid(&self) -> bool {
        let names = [&self.namespace, &self.daemon_set, &self.pod, &self.revision].into_iter().chain(&self.stored);
        let is_list = |list: &[String]| list.len() <= LISTED_MAX && list.iter().all(|word| is_word(word));
        names.into_iter().all(|name| validate::dns1123_subdomain(name).is_empty())
            && is_list(&self.images)
            && is_list(&self.objects)
    }
}

/// Returns whether a Node's agent keeps its Pods after a restore. Those of 0.6 and earlier follow the store at once.
pub fn can_keep(node: &Tree) -> bool {
    let version = meta::text(node, "status.nodeInfo.kubeletVersion").split_once("+dhow.");
    version.and_then(|(_, it)| semver::Version::parse(it).ok()).is_some_and(|it| (it.major, it.minor) >= (0, 7))
}

fn is_word(text: &str) -> bool {
    text.len() <= WORD_BYTES_MAX && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./:@".contains(&byte))
}
