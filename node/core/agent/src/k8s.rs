//! The Kubernetes objects that a node reads, with only the fields that it uses.
//!
//! Names follow the `core/v1` API. Unknown fields are skipped, and a required field that is absent or `null` takes its default,
//! as in Go. These types are not for writing objects back to the API server, which would lose the skipped fields. For the same
//! reason, only the types that are compared implement `PartialEq`.
//!
//! A node keeps up to 100,000 Pods: replicas share the parts that are in an `Arc`, and large, rare fields are boxed.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize};

pub use scalars::{IntOrString, Quantity, Timestamp};

mod scalars;

/// Declares structs with public fields. An `optional` field is an `Option` and is not serialized when it is `None`. The JSON
/// name is the field's name in camel case, unless it is given after `=`.
macro_rules! objects {
    ($(
        $(#[$attribute:meta])*
        struct $name:ident {
            $(required { $($required:ident $(= $required_json:literal)?: $required_type:ty),+ $(,)? })?
            $(optional { $($optional:ident $(= $optional_json:literal)?: $optional_type:ty),+ $(,)? })?
        }
    )+) => {$(
        $(#[$attribute])*
        #[derive(Clone, Debug, Default, Deserialize, Serialize)]
        #[serde(rename_all = "camelCase")]
        pub struct $name {
            $($(
                #[serde(default, deserialize_with = "null_as_default" $(, rename = $required_json)?)]
                pub $required: $required_type,
            )+)?
            $($(
                #[serde(skip_serializing_if = "Option::is_none" $(, rename = $optional_json)?)]
                pub $optional: Option<$optional_type>,
            )+)?
        }
    )+};
}

/// A container added to a running Pod. It has the fields of an ordinary one; [`crate::ephemeral`] drops those that it may not use.
pub type EphemeralContainer = Container;

// Metadata.
objects! {
    /// Metadata of any object.
    struct ObjectMeta {
        optional {
            annotations: Arc<BTreeMap<String, String>>,
            deletion_grace_period_seconds: i64,
            deletion_timestamp: Timestamp,
            finalizers: Vec<String>,
            generation: i64,
            labels: Arc<BTreeMap<String, String>>,
            name: String,
            namespace: String,
            owner_references: Vec<OwnerReference>,
            resource_version: String,
            uid: String,
        }
    }

    /// An object that owns another.
    struct OwnerReference {
        required { kind: String, name: String, uid: String }
        optional { controller: bool }
    }

    /// A reference to an object in any namespace.
    struct ObjectReference {
        optional { uid: String }
    }

    /// A reference to an object in the same namespace.
    struct LocalObjectReference {
        required { name: String }
    }
}

// Pods.
objects! {
    /// A Pod.
    struct Pod {
        required { metadata: ObjectMeta }
        optional { spec: Arc<PodSpec>, status: PodStatus }
    }

    /// The desired state of a Pod.
    struct PodSpec {
        required { containers: Vec<Container> }
        optional {
            active_deadline_seconds: i64,
            automount_service_account_token: bool,
            dns_config: PodDNSConfig,
            dns_policy: String,
            enable_service_links: bool,
            ephemeral_containers: Vec<EphemeralContainer>,
            host_aliases: Vec<HostAlias>,
            host_ipc = "hostIPC": bool,
            host_network: bool,
            host_pid = "hostPID": bool,
            hostname: String,
            hostname_override: String,
            image_pull_secrets: Vec<LocalObjectReference>,
            init_containers: Vec<Container>,
            node_name: String,
            os: PodOS,
            overhead: BTreeMap<String, Quantity>,
            priority: i32,
            readiness_gates: Vec<PodReadinessGate>,
            resources: ResourceRequirements,
            restart_policy: String,
            runtime_class_name: String,
            scheduler_name: String,
            service_account_name: String,
            set_hostname_as_fqdn = "setHostnameAsFQDN": bool,
            share_process_namespace: bool,
            subdomain: String,
            termination_grace_period_seconds: i64,
            volumes: Vec<Volume>,
        }
    }

    /// DNS settings in addition to those of the DNS policy.
    struct PodDNSConfig {
        optional { nameservers: Vec<String>, options: Vec<PodDNSConfigOption>, searches: Vec<String> }
    }

    /// A resolver option.
    struct PodDNSConfigOption {
        optional { name: String, value: String }
    }

    /// An extra entry of `/etc/hosts`.
    struct HostAlias {
        required { ip: String }
        optional { hostnames: Vec<String> }
    }

    /// The operating system that a Pod is made for.
    struct PodOS {
        required { name: String }
    }

    /// A condition that must be true for the Pod to be ready.
    struct PodReadinessGate {
        required { condition_type: String }
    }
}

// Containers.
objects! {
    /// A container of a Pod.
    struct Container {
        required { name: String }
        optional {
            args: Vec<String>,
            command: Vec<String>,
            env: Vec<EnvVar>,
            env_from: Vec<EnvFromSource>,
            image: String,
            image_pull_policy: String,
            lifecycle: Box<Lifecycle>,
            liveness_probe: Arc<Probe>,
            ports: Vec<ContainerPort>,
            readiness_probe: Arc<Probe>,
            resize_policy: Vec<ContainerResizePolicy>,
            resources: ResourceRequirements,
            restart_policy: String,
            restart_policy_rules: Vec<ContainerRestartRule>,
            security_context: SecurityContext,
            startup_probe: Arc<Probe>,
            stdin: bool,
            stdin_once: bool,
            termination_message_path: String,
            termination_message_policy: String,
            tty: bool,
            volume_devices: Vec<VolumeDevice>,
            volume_mounts: Vec<VolumeMount>,
            working_dir: String,
        }
    }

    /// A port that a container listens on.
    struct ContainerPort {
        required { container_port: i32 }
        optional { host_ip = "hostIP": String, host_port: i32, name: String, protocol: String }
    }

    /// Whether resizing a resource restarts the container.
    struct ContainerResizePolicy {
        required { resource_name: String, restart_policy: String }
    }

    /// An exception to the restart policy.
    struct ContainerRestartRule {
        required { action: String }
        optional { exit_codes: ContainerRestartRuleOnExitCodes }
    }

    /// The exit codes that a restart rule matches.
    struct ContainerRestartRuleOnExitCodes {
        required { operator: String }
        optional { values: Vec<i32> }
    }

    /// Requests and limits. Has every field, because it is compared and copied into the Pod's status.
    #[derive(PartialEq)]
    struct ResourceRequirements {
        optional {
            claims: Vec<ResourceClaim>,
            limits: BTreeMap<String, Quantity>,
            requests: BTreeMap<String, Quantity>,
        }
    }

    /// A container's use of one of the Pod's resource claims.
    #[derive(PartialEq)]
    struct ResourceClaim {
        required { name: String }
        optional { request: String }
    }

    /// Security settings of a container.
    struct SecurityContext {
        optional { privileged: bool, read_only_root_filesystem: bool }
    }

    /// A volume mounted in a container. Has every field, because it is compared with the mount that admission adds.
    #[derive(PartialEq)]
    struct VolumeMount {
        required { mount_path: String, name: String }
        optional {
            mount_propagation: String,
            read_only: bool,
            recursive_read_only: String,
            sub_path: String,
            sub_path_expr: String,
        }
    }

    /// A block device of a container. Only its presence matters.
    struct VolumeDevice {}
}

// Environment variables.
objects! {
    /// An environment variable.
    struct EnvVar {
        required { name: String }
        optional { value: String, value_from: EnvVarSource }
    }

    /// The source of a variable's value.
    struct EnvVarSource {
        optional {
            config_map_key_ref: ConfigMapKeySelector,
            field_ref: ObjectFieldSelector,
            file_key_ref: FileKeySelector,
            resource_field_ref: ResourceFieldSelector,
            secret_key_ref: SecretKeySelector,
        }
    }

    /// A ConfigMap or Secret whose keys all become variables.
    struct EnvFromSource {
        optional { config_map_ref: ConfigMapEnvSource, prefix: String, secret_ref: SecretEnvSource }
    }

    /// The ConfigMap of an [`EnvFromSource`].
    struct ConfigMapEnvSource {
        required { name: String }
        optional { optional: bool }
    }

    /// The Secret of an [`EnvFromSource`].
    struct SecretEnvSource {
        required { name: String }
        optional { optional: bool }
    }

    /// A key of a ConfigMap.
    struct ConfigMapKeySelector {
        required { key: String, name: String }
        optional { optional: bool }
    }

    /// A key of a Secret.
    struct SecretKeySelector {
        required { key: String, name: String }
        optional { optional: bool }
    }

    /// A key of an environment file in a volume.
    struct FileKeySelector {
        required { key: String, path: String, volume_name: String }
        optional { optional: bool }
    }

    /// A field of the Pod.
    #[derive(PartialEq)]
    struct ObjectFieldSelector {
        required { field_path: String }
        optional { api_version: String }
    }

    /// A request or limit of a container.
    #[derive(PartialEq)]
    struct ResourceFieldSelector {
        required { resource: String }
        optional { container_name: String, divisor: Quantity }
    }
}

// Probes and hooks.
objects! {
    /// A liveness, readiness or startup probe.
    struct Probe {
        optional {
            exec: ExecAction,
            failure_threshold: i32,
            grpc: GRPCAction,
            http_get: HTTPGetAction,
            initial_delay_seconds: i32,
            period_seconds: i32,
            success_threshold: i32,
            tcp_socket: TCPSocketAction,
            termination_grace_period_seconds: i64,
            timeout_seconds: i32,
        }
    }

    /// The hooks of a container.
    struct Lifecycle {
        optional { post_start: LifecycleHandler, pre_stop: LifecycleHandler, stop_signal: String }
    }

    /// The action of a hook.
    struct LifecycleHandler {
        optional {
            exec: ExecAction,
            http_get: HTTPGetAction,
            sleep: SleepAction,
            tcp_socket: TCPSocketAction,
        }
    }

    /// Runs a command in the container.
    struct ExecAction {
        optional { command: Vec<String> }
    }

    /// Calls the gRPC health service.
    struct GRPCAction {
        required { port: i32 }
        optional { service: String }
    }

    /// Sends an HTTP GET request.
    struct HTTPGetAction {
        required { port: IntOrString }
        optional { host: String, http_headers: Vec<HTTPHeader>, path: String, scheme: String }
    }

    /// A header of an [`HTTPGetAction`].
    struct HTTPHeader {
        required { name: String, value: String }
    }

    /// Waits.
    struct SleepAction {
        required { seconds: i64 }
    }

    /// Opens a TCP connection.
    struct TCPSocketAction {
        required { port: IntOrString }
        optional { host: String }
    }
}

// Volumes.
objects! {
    /// A volume of a Pod. One of an unsupported type has a name and no source.
    struct Volume {
        required { name: String }
        optional {
            config_map: ConfigMapVolumeSource,
            downward_api = "downwardAPI": DownwardAPIVolumeSource,
            empty_dir: EmptyDirVolumeSource,
            ephemeral: EphemeralVolumeSource,
            host_path: HostPathVolumeSource,
            image: ImageVolumeSource,
            persistent_volume_claim: PersistentVolumeClaimVolumeSource,
            projected: ProjectedVolumeSource,
            secret: SecretVolumeSource,
        }
    }

    /// Files from a ConfigMap.
    struct ConfigMapVolumeSource {
        required { name: String }
        optional { default_mode: i32, items: Vec<KeyToPath>, optional: bool }
    }

    /// Files from a Secret.
    struct SecretVolumeSource {
        optional { default_mode: i32, items: Vec<KeyToPath>, optional: bool, secret_name: String }
    }

    /// Maps a key to a file.
    #[derive(PartialEq)]
    struct KeyToPath {
        required { key: String, path: String }
        optional { mode: i32 }
    }

    /// Files from fields of the Pod.
    struct DownwardAPIVolumeSource {
        optional { default_mode: i32, items: Vec<DownwardAPIVolumeFile> }
    }

    /// A file from a field of the Pod.
    #[derive(PartialEq)]
    struct DownwardAPIVolumeFile {
        required { path: String }
        optional { field_ref: ObjectFieldSelector, mode: i32, resource_field_ref: ResourceFieldSelector }
    }

    /// A directory that lives as long as the Pod.
    struct EmptyDirVolumeSource {
        optional { medium: String, size_limit: Quantity }
    }

    /// A claim that is created with the Pod. Only its presence matters.
    struct EphemeralVolumeSource {}

    /// A path on the node.
    struct HostPathVolumeSource {
        required { path: String }
        optional { type_ = "type": String }
    }

    /// The files of an image.
    struct ImageVolumeSource {
        optional { pull_policy: String, reference: String }
    }

    /// The volume of a PersistentVolumeClaim.
    struct PersistentVolumeClaimVolumeSource {
        required { claim_name: String }
        optional { read_only: bool }
    }

    /// Files from several sources. Compared with the volume that admission adds, so its sources have every field.
    #[derive(PartialEq)]
    struct ProjectedVolumeSource {
        optional { default_mode: i32, sources: Vec<VolumeProjection> }
    }

    /// One source of a projected volume.
    #[derive(PartialEq)]
    struct VolumeProjection {
        optional {
            cluster_trust_bundle: Box<ClusterTrustBundleProjection>,
            config_map: ConfigMapProjection,
            downward_api = "downwardAPI": DownwardAPIProjection,
            pod_certificate: Box<PodCertificateProjection>,
            secret: SecretProjection,
            service_account_token: ServiceAccountTokenProjection,
        }
    }

    /// Projected files from a ConfigMap.
    #[derive(PartialEq)]
    struct ConfigMapProjection {
        required { name: String }
        optional { items: Vec<KeyToPath>, optional: bool }
    }

    /// Projected files from a Secret.
    #[derive(PartialEq)]
    struct SecretProjection {
        required { name: String }
        optional { items: Vec<KeyToPath>, optional: bool }
    }

    /// Projected files from fields of the Pod.
    #[derive(PartialEq)]
    struct DownwardAPIProjection {
        optional { items: Vec<DownwardAPIVolumeFile> }
    }

    /// A projected ServiceAccount token.
    #[derive(PartialEq)]
    struct ServiceAccountTokenProjection {
        required { path: String }
        optional { audience: String, expiration_seconds: i64 }
    }

    /// Projected CA certificates.
    #[derive(PartialEq)]
    struct ClusterTrustBundleProjection {
        required { path: String }
        optional { label_selector: LabelSelector, name: String, optional: bool, signer_name: String }
    }

    /// A query on labels.
    #[derive(PartialEq)]
    struct LabelSelector {
        optional { match_expressions: Vec<LabelSelectorRequirement>, match_labels: BTreeMap<String, String> }
    }

    /// A condition on one label.
    #[derive(PartialEq)]
    struct LabelSelectorRequirement {
        required { key: String, operator: String }
        optional { values: Vec<String> }
    }

    /// A projected private key and certificate.
    #[derive(PartialEq)]
    struct PodCertificateProjection {
        required { key_type: String, signer_name: String }
        optional {
            certificate_chain_path: String,
            credential_bundle_path: String,
            key_path: String,
            max_expiration_seconds: i32,
            user_annotations: BTreeMap<String, String>,
        }
    }
}

// Persistent volumes.
objects! {
    /// A PersistentVolumeClaim.
    struct PersistentVolumeClaim {
        required { metadata: ObjectMeta }
        optional { spec: PersistentVolumeClaimSpec, status: PersistentVolumeClaimStatus }
    }

    /// The desired state of a claim.
    struct PersistentVolumeClaimSpec {
        optional { volume_name: String }
    }

    /// The observed state of a claim.
    struct PersistentVolumeClaimStatus {
        optional { phase: String }
    }

    /// A volume of a CSI driver.
    struct CSIPersistentVolumeSource {
        required { driver: String, volume_handle: String }
        optional { read_only: bool, volume_attributes: BTreeMap<String, String> }
    }

    /// A directory on one node.
    struct LocalVolumeSource {
        required { path: String }
    }

    /// The nodes that can use a volume.
    struct VolumeNodeAffinity {
        optional { required: NodeSelector }
    }

    /// Matches a node if any of its terms does.
    struct NodeSelector {
        required { node_selector_terms: Vec<NodeSelectorTerm> }
    }

    /// Matches a node if all of its requirements do.
    struct NodeSelectorTerm {
        optional { match_expressions: Vec<NodeSelectorRequirement> }
    }

    /// A requirement on a label of a node.
    struct NodeSelectorRequirement {
        required { key: String, operator: String }
        optional { values: Vec<String> }
    }
}

// The stored status of a Pod. The status that the agent writes is in `status::form`.
objects! {
    /// The observed state of a Pod.
    struct PodStatus {
        optional {
            conditions: Vec<PodCondition>,
            container_statuses: Vec<ContainerStatus>,
            ephemeral_container_statuses: Vec<ContainerStatus>,
            host_ips = "hostIPs": Vec<HostIP>,
            init_container_statuses: Vec<ContainerStatus>,
            message: String,
            phase: String,
            pod_ip = "podIP": String,
            pod_ips = "podIPs": Vec<PodIP>,
            qos_class: String,
            reason: String,
            resources: ResourceRequirements,
            start_time: Timestamp,
        }
    }

    /// A condition of a Pod.
    struct PodCondition {
        required { status: String, type_ = "type": String }
        optional { last_transition_time: Timestamp, message: String, reason: String }
    }

    /// An address of the Pod's node.
    struct HostIP {
        required { ip: String }
    }

    /// An address of the Pod.
    struct PodIP {
        required { ip: String }
    }

    /// The observed state of a container.
    struct ContainerStatus {
        required { image: String, image_id = "imageID": String, name: String, restart_count: i32 }
        optional {
            allocated_resources: BTreeMap<String, Quantity>,
            container_id = "containerID": String,
            last_state: ContainerState,
            resources: ResourceRequirements,
            state: ContainerState,
        }
    }

    /// The state of a container.
    struct ContainerState {
        optional {
            running: ContainerStateRunning,
            terminated: Box<ContainerStateTerminated>,
            waiting: ContainerStateWaiting,
        }
    }

    /// A container that is not running yet.
    struct ContainerStateWaiting {
        optional { reason: String }
    }

    /// A running container.
    struct ContainerStateRunning {
        optional { started_at: Timestamp }
    }

    /// A terminated container.
    struct ContainerStateTerminated {
        required { exit_code: i32 }
        optional {
            container_id = "containerID": String,
            finished_at: Timestamp,
            message: String,
            reason: String,
            started_at: Timestamp,
        }
    }
}

fn null_as_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(deserializer: D) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

#[cfg(test)]
mod tests;
