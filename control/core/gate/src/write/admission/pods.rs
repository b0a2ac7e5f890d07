//! Admission of Pods and their statuses.

pub(crate) mod images;
pub(crate) mod pod;
pub(crate) mod pod_security;
pub(crate) mod pod_status;
pub(crate) mod size;
