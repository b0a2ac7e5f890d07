//! Approvals that the control nodes keep until their device connects, and the rule by which a name selects a device.

use super::refusal::RefusedMachine;
use super::request::Assignment;
use serde::{Deserialize, Serialize};

/// The path of [`Devices`]. A POST adds an [`Approval`], and a DELETE of `PATH/NAME` withdraws one.
pub const PATH: &str = "/dhow/v1/devices";

/// The approval of a device that has no waiting request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Approval {
    /// The [normalized](normalize) name of the device, or the request name of a refused machine.
    pub device: String,
    /// The place that it gets.
    pub assignment: Assignment,
    /// The key of a refused machine. Only that machine is then admitted, also in the place of an existing Node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The end of its validity, in RFC 3339. The control node sets it.
    #[serde(default)]
    pub expires: String,
}

/// The devices that have neither a Node nor a CertificateSigningRequest.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Devices {
    /// The approvals that no machine has used yet.
    pub approvals: Vec<Approval>,
    /// The machines that were refused lately.
    pub refused: Vec<RefusedMachine>,
}

/// Returns a device's name in lower case, without the characters that no node name has.
pub fn normalize(given: &str) -> String {
    let kept = given.chars().filter(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.'));
    kept.map(|c| c.to_ascii_lowercase()).collect()
}

/// Returns whether a normalized name means this device. An agent drops the punctuation of its serial number.
pub fn selects(name: &str, device: &str) -> bool {
    name == device || name.bytes().filter(u8::is_ascii_alphanumeric).eq(device.bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suppliers_serial_number_selects_its_device() {
        for (given, device, expected) in [
            ("SN4711", "sn4711", true),
            ("SN-47 11/a", "sn4711a", true),
            ("Till-1", "till-1", true),
            ("till-1-1", "till-11", false),
            ("till1", "till-1", false),
            ("sn471", "sn4711", false),
        ] {
            assert_eq!(selects(&normalize(given), device), expected, "{given}");
        }
    }
}
