//! The CertificateSigningRequest of a device that waits to join, and the approval that gives it a name.
//!
//! The control node creates the request for the device. The name and labels are in the message of the condition
//! `Approved`, which only an approver can write.

use super::Enrollment;
use crate::{Tree, meta};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The `spec.signerName` of such requests.
pub const SIGNER: &str = "dhow.dev/device";
/// The path of all requests.
pub const PATH: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
/// The query parameter that selects the requests of devices.
pub const SELECTOR: &str = "fieldSelector=spec.signerName%3Ddhow.dev%2Fdevice";
/// The reason of an approval whose message is an [`Assignment`].
const ASSIGNED: &str = "DeviceAssigned";
/// The digits of a device's key in the name of its request. Devices from one image may ask under one name.
const KEY_DIGITS: usize = 8;

/// The place that an approver gives a device.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// The name of its Node.
    pub name: String,
    /// Labels and taints in addition to those of its token.
    #[serde(flatten)]
    pub enrollment: Enrollment,
}

/// Returns the name of the request of a device. `key` is the fingerprint of its key, in hex.
pub fn name_for(device: &str, key: &str) -> String {
    meta::derived_name(device, &format!(".{}", key.get(..KEY_DIGITS).unwrap_or(key)))
}

/// Returns the name under which a device has asked.
pub fn device_of(request: &Tree) -> &str {
    meta::name(request).rsplit_once('.').map_or("", |(device, _)| device)
}

/// Returns whether a request awaits a decision.
pub fn is_waiting(request: &Tree) -> bool {
    meta::list(request, "status.conditions").is_empty()
}

impl Assignment {
    /// Reads the approval of a request. A plain one, as from `kubectl certificate approve`, keeps the device's own name.
    pub fn of(request: &Tree) -> Option<Self> {
        let approval = meta::condition(request, "Approved")?;
        if approval["reason"] != ASSIGNED {
            return Some(Self { name: device_of(request).to_owned(), ..Self::default() });
        }
        serde_json::from_str(meta::text(approval, "message")).ok()
    }

    /// Returns the request with this approval.
    pub fn approve(&self, request: &Tree) -> Tree {
        let mut approved = request.clone();
        let condition =
            json!({"type": "Approved", "status": "True", "reason": ASSIGNED, "message": json!(self).to_string()});
        meta::set(&mut approved, "status.conditions", json!([condition]));
        approved
    }
}
