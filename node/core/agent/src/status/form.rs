//! The serialized form of a Pod's status: the fields that this agent owns, under their API names. A strategic merge
//! patch keeps omitted fields and removes null ones.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

use dhow_types::Time;
use serde::{Serialize, Serializer};

use crate::container::Terminated;
use crate::k8s::{Quantity, ResourceRequirements};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Status<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) observed_generation: Option<i64>,
    pub(crate) phase: &'static str,
    pub(crate) conditions: Vec<Entry>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) message: Option<&'a str>,
    #[serde(rename = "hostIP")]
    pub(crate) host_ip: IpAddr,
    #[serde(rename = "hostIPs")]
    pub(crate) host_ips: Vec<Address>,
    #[serde(rename = "podIP", skip_serializing_if = "Option::is_none")]
    pub(crate) pod_ip: Option<IpAddr>,
    #[serde(rename = "podIPs", skip_serializing_if = "Vec::is_empty")]
    pub(crate) pod_ips: Vec<Address>,
    #[serde(serialize_with = "whole_seconds")]
    pub(crate) start_time: Time,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) allocated_resources: Option<BTreeMap<&'static str, String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) resources: Option<&'a ResourceRequirements>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) init_container_statuses: Vec<ContainerStatus<'a>>,
    pub(crate) container_statuses: Vec<ContainerStatus<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) ephemeral_container_statuses: Vec<ContainerStatus<'a>>,
}

/// An entry of a list of addresses: one of them, or what is to become of those that are stored.
#[derive(Serialize)]
pub(crate) enum Address {
    #[serde(rename = "ip")]
    Ip(IpAddr),
    #[serde(rename = "$patch")]
    Patch(&'static str),
}

/// An entry of the list of conditions: one of them, or what is to become of the stored one.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum Entry {
    Is(ConditionStatus),
    Gone {
        #[serde(rename = "type")]
        name: &'static str,
        #[serde(rename = "$patch")]
        patch: &'static str,
    },
}

#[derive(Serialize)]
pub(crate) struct ConditionStatus {
    #[serde(rename = "type")]
    pub(crate) name: &'static str,
    pub(crate) status: &'static str,
    #[serde(rename = "lastTransitionTime", serialize_with = "whole_seconds")]
    pub(crate) since: Time,
    /// `Some(None)` is null.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<Option<Cow<'static, str>>>,
    /// The same.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) message: Option<Option<Cow<'static, str>>>,
    #[serde(rename = "observedGeneration", skip_serializing_if = "Option::is_none")]
    pub(crate) observed_generation: Option<i64>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ContainerStatus<'a> {
    pub(crate) name: &'a str,
    pub(crate) state: State<'a>,
    pub(crate) last_state: LastState<'a>,
    pub(crate) ready: bool,
    pub(crate) restart_count: u32,
    pub(crate) image: &'a str,
    #[serde(rename = "imageID")]
    pub(crate) image_id: &'a str,
    pub(crate) started: bool,
    #[serde(rename = "containerID", skip_serializing_if = "Option::is_none")]
    pub(crate) container_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) allocated_resources: Option<&'a BTreeMap<String, Quantity>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) resources: Option<&'a ResourceRequirements>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(crate) enum State<'a> {
    Waiting {
        reason: &'static str,
        #[serde(skip_serializing_if = "str::is_empty")]
        message: &'a str,
    },
    Running {
        #[serde(serialize_with = "whole_seconds")]
        started_at: Time,
    },
    Terminated(&'a Terminated),
}

#[derive(Serialize)]
pub(crate) struct LastState<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) terminated: Option<&'a Terminated>,
}

/// `metav1.Time`.
pub(crate) fn whole_seconds<S: Serializer>(time: &Time, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&time.to_rfc3339())
}
