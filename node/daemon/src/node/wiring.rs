//! Builds the state of each part, and hands it what it needs from the lower layers. Nothing here starts a task.

use std::net::SocketAddr;
use std::sync::Arc;

use dhow_engine::Engine;
use dhow_image::Store;
use dhow_routes::{INGRESS_PORTS, SERVICE_PORTS};
use tokio::sync::watch;

use super::TaskGroups;
use super::resources::{ControlPlane, DataDir, Network};
use crate::accounting::set_up_memory::{SetUpMemory, limits_since};
use crate::address::both_addresses;
use crate::cluster::capacity::Capacity;
use crate::cluster::register::Registration;
use crate::config::Compile;
use crate::config::member::Member;
use crate::config::settings::{Addresses, Settings};
use crate::containers::Containers;
use crate::containers::slots::Slots;
use crate::events::Recorder;
use crate::guests::credentials::Credentials;
use crate::hardware::Hardware;
use crate::housekeeping::eviction::{Monitor, measure_at_start};
use crate::housekeeping::gc::Collector;
use crate::images::Images;
use crate::images::access::ImageAccess;
use crate::kubelet::Kubelet;
use crate::kubelet::reports::Reports;
use crate::logs::Logs;
use crate::network::feeds::Feeder;
use crate::network::feeds::derived::Derived;
use crate::network::feeds::readiness::Readiness;
use crate::network::ingress::Ingress;
use crate::network::service_links::ServiceLinks;
use crate::objects::ObjectReader;
use crate::pod_views::location::Location;
use crate::pods::Pods;
use crate::pods::refresh::{Refresh, RefreshParts};
use crate::pods::runner::Drain;
use crate::pods::set_up::SandboxSetUp;
use crate::sandbox::Sandboxes;
use crate::sandbox::usage::UsageMeters;
use crate::status::counters::Counters;
use crate::status::state::PodStates;
use crate::storage::Storage;
use crate::storage::usage::Reported;
use crate::update::Updates;
use crate::update::driver::Driver;
use crate::update::prepare::{Keyring, Preparation};
use crate::update::versions::Versions;
use crate::volumes::certificates::Certificates;
use crate::volumes::features;
use crate::volumes::host_path::HostPaths;
use crate::volumes::mounter::{COMPUTATIONS_MAX, DISK_WORK_MAX, Mounter};
use crate::volumes::shares::Shares;
use crate::volumes::tokens::Tokens;

/// The opened resources from which the parts are built. It exists only during start-up.
pub(super) struct StartUp {
    pub(super) member: Member,
    pub(super) addresses: Addresses,
    pub(super) config: Settings,
    pub(super) data: DataDir,
    pub(super) control: ControlPlane,
    pub(super) network: Network,
    pub(super) engine: Engine,
    pub(super) capacity: Capacity,
    pub(super) counters: Arc<Counters>,
    pub(super) tasks: TaskGroups,
}

impl StartUp {
    pub(super) fn mounter(&self, store: Store, shares: Shares) -> Arc<Mounter> {
        let config = &self.config;
        let client = &self.control.client;
        let access = ImageAccess::new(config.allow_file_images, config.file_image_dirs.clone());
        let images = Images::new(store, client.clone(), self.engine.clone(), config.registries.clone(), access);
        Arc::new(Mounter {
            duties: self.tasks.background.duties().clone(),
            disk: dhow_tasks::Shares::new(DISK_WORK_MAX),
            computations: dhow_tasks::Shares::new(COMPUTATIONS_MAX),
            memory: SetUpMemory::new(self.capacity.allocatable_memory()),
            registry: self.engine.volumes().clone(),
            tokens: Tokens::new(client.clone()),
            certificates: Certificates::new(client.clone()),
            host_paths: HostPaths::new(config.allow_host_paths.clone()),
            shares,
            gates: Arc::default(),
            client: client.clone(),
            objects: Arc::new(ObjectReader::new(client.clone(), self.data.last_known.clone())),
            images: Arc::new(images),
            layout: self.data.layout.clone(),
            location: self.location(),
        })
    }

    fn location(&self) -> Location {
        let signed = |amount: u64| i64::try_from(amount).unwrap_or(i64::MAX);
        Location {
            host_ips: both_addresses(self.network.ip),
            allocatable_cpu_m: signed(self.capacity.cpu_m),
            allocatable_memory: signed(self.capacity.allocatable_memory()),
            allocatable_storage: signed(self.capacity.storage),
            limits_since: limits_since(self.data.layout.root(), dhow_tasks::now()),
            node: self.member.name.clone(),
            switch: self.network.switch.clone(),
        }
    }

    pub(super) fn containers(
        &self,
        mounter: Arc<Mounter>,
        hardware: Hardware,
        logs: Logs,
        events: Recorder,
    ) -> Arc<Containers> {
        let sandboxes = Arc::new(Sandboxes::default());
        let credentials = Credentials {
            sandboxes: sandboxes.clone(),
            mounter: mounter.clone(),
            client: self.control.client.clone(),
            events: events.clone(),
        };
        Arc::new(Containers {
            shutdown: watch::Sender::default(),
            credentials: Arc::new(credentials),
            slots: Arc::new(Slots::new(self.capacity.pods, self.capacity.mappings)),
            hardware,
            engine: self.engine.clone(),
            sandboxes,
            images: mounter.images.clone(),
            objects: mounter.objects.clone(),
            location: mounter.location.clone(),
            mounter,
            volume_sizes: Arc::default(),
            service_links: ServiceLinks::default(),
            switch: self.network.switch.clone(),
            layout: self.data.layout.clone(),
            last_known: self.data.last_known.clone(),
            logs: Arc::new(logs),
            events,
        })
    }

    pub(super) fn storage(&self, containers: &Containers) -> Arc<Storage> {
        Arc::new(Storage {
            #[cfg(feature = "replication")]
            replication: Arc::default(),
            #[cfg(feature = "replication")]
            gates: containers.mounter.gates.clone(),
            #[cfg(feature = "replication")]
            thresholds: self.config.eviction.clone(),
            #[cfg(feature = "replication")]
            allocatable_storage: containers.location.allocatable_storage,
            #[cfg(feature = "snapshots")]
            suspect_snapshots: parking_lot::Mutex::default(),
            shares: containers.mounter.shares.clone(),
            volume_sizes: containers.volume_sizes.clone(),
            reported: Reported::default(),
            last_known: self.data.last_known.clone(),
            duties: self.tasks.background.duties().clone(),
            node: self.member.name.clone(),
            client: self.control.client.clone(),
            feed: self.control.feed.clone(),
            layout: self.data.layout.clone(),
            engine: self.engine.clone(),
            sandboxes: containers.sandboxes.clone(),
        })
    }

    pub(super) fn feeder(&self, containers: &Containers) -> Feeder {
        let derived = Derived {
            standing: watch::Sender::default(),
            annotations: watch::Sender::default(),
            pod_cidrs: watch::Sender::default(),
            ingress_selection: watch::Sender::default(),
            roster: self.network.fabric.roster(),
            site_peers: self.network.fabric.site_peers(),
            service_links: containers.service_links.clone(),
            node: self.member.name.clone(),
            site: self.control.site.clone(),
            control: self.control.nodes.clone(),
            images: containers.images.clone(),
            logs: containers.logs.clone(),
            memory: self.engine.memory().clone(),
        };
        Feeder {
            has_shares: containers.mounter.shares.features().next().is_some(),
            feed: self.control.feed.clone(),
            node: self.member.name.clone(),
            client: self.control.client.clone(),
            site: self.control.site.clone(),
            last_known: self.data.last_known.clone(),
            layout: self.data.layout.clone(),
            sandboxes: containers.sandboxes.clone(),
            switch: self.network.switch.clone(),
            derived,
            readiness: Readiness::new(self.network.fabric.clone()),
        }
    }

    pub(super) fn ingress(&self, derived: &Derived) -> Ingress {
        let annotations = [INGRESS_PORTS, SERVICE_PORTS].into_iter().filter(|_| self.addresses.node_port_ip.is_some());
        Ingress {
            host_ports: watch::Sender::new(annotations.map(|name| (name, String::new())).collect()),
            selection: derived.ingress_selection.subscribe(),
            node: self.member.name.clone(),
            client: self.control.client.clone(),
            feed: self.control.feed.clone(),
            last_known: self.data.last_known.clone(),
            switch: self.network.switch.clone(),
        }
    }

    pub(super) fn pods(&self, containers: &Arc<Containers>, derived: &Derived, refresh: Refresh) -> Arc<Pods> {
        let set_up = SandboxSetUp {
            host_port_ips: self.addresses.host_port_ip.map(both_addresses),
            refresh,
            sandboxes: containers.sandboxes.clone(),
            mounter: containers.mounter.clone(),
            switch: self.network.switch.clone(),
            layout: self.data.layout.clone(),
            logs: containers.logs.clone(),
            events: containers.events.clone(),
        };
        Arc::new(Pods {
            allocatable_pods: watch::Sender::default(),
            drain: watch::Sender::new(Drain::Done),
            stop_step: parking_lot::Mutex::default(),
            census: Arc::default(),
            states: PodStates::default(),
            duties: self.tasks.background.duties().clone(),
            pod_cidrs: derived.pod_cidrs.subscribe(),
            node_annotations: derived.annotations.subscribe(),
            set_up,
            containers: containers.clone(),
            eviction: self.eviction(containers),
            meters: Arc::new(UsageMeters::new(
                containers.sandboxes.clone(),
                containers.switch.clone(),
                self.data.layout.clone(),
            )),
            sandboxes: containers.sandboxes.clone(),
            location: containers.location.clone(),
            client: self.control.client.clone(),
            feed: self.control.feed.clone(),
            last_known: self.data.last_known.clone(),
            layout: self.data.layout.clone(),
            logs: containers.logs.clone(),
            events: containers.events.clone(),
            counters: self.counters.clone(),
        })
    }

    fn eviction(&self, containers: &Containers) -> Arc<Monitor> {
        let collector = Collector {
            duties: self.tasks.background.duties().clone(),
            images: containers.images.clone(),
            engine: self.engine.clone(),
            logs: containers.logs.clone(),
            layout: self.data.layout.clone(),
            sandboxes: containers.sandboxes.clone(),
            client: self.control.client.clone(),
            node: self.member.name.clone(),
        };
        let (evictor, pressure) = measure_at_start(self.config.eviction.clone(), &self.data.layout);
        Arc::new(Monitor {
            pressure: watch::Sender::new(pressure),
            collector: Arc::new(collector),
            evictor,
            sandboxes: containers.sandboxes.clone(),
            volume_sizes: containers.volume_sizes.clone(),
            engine: self.engine.clone(),
            layout: self.data.layout.clone(),
            logs: containers.logs.clone(),
            events: containers.events.clone(),
            counters: self.counters.clone(),
            switch: containers.switch.clone(),
        })
    }

    pub(super) fn refresh_parts(&self, containers: &Containers) -> RefreshParts {
        RefreshParts {
            mounter: containers.mounter.clone(),
            sandboxes: containers.sandboxes.clone(),
            client: self.control.client.clone(),
            last_known: self.data.last_known.clone(),
            events: containers.events.clone(),
        }
    }

    #[cfg_attr(not(feature = "snapshots"), expect(unused_variables))]
    pub(super) fn kubelet(&self, containers: &Arc<Containers>, storage: &Arc<Storage>) -> Kubelet {
        Kubelet {
            #[cfg(feature = "snapshots")]
            storage: storage.clone(),
            containers: containers.clone(),
            sandboxes: containers.sandboxes.clone(),
            logs: containers.logs.clone(),
            layout: self.data.layout.clone(),
            switch: self.network.switch.clone(),
            control: self.control.nodes.clone(),
            roster: self.network.fabric.roster(),
        }
    }

    #[cfg_attr(not(feature = "replication"), expect(unused_variables))]
    pub(super) fn reports(&self, pods: &Pods, storage: &Storage) -> Arc<Reports> {
        Arc::new(Reports {
            turn: Arc::default(),
            paths: self.network.fabric.paths(),
            #[cfg(feature = "replication")]
            replication: storage.replication.clone(),
            meters: pods.meters.clone(),
            logs: pods.logs.clone(),
            spans: self.config.spans.clone(),
            counters: self.counters.clone(),
            switch: self.network.switch.clone(),
            layout: self.data.layout.clone(),
            node: self.member.name.clone(),
        })
    }

    pub(super) fn updater(&self, pods: &Pods, derived: &Derived, registration: &Registration) -> Option<Driver> {
        let Updates::On(link, variant, keys) = &self.config.updates else { return None };
        let versions = Versions::of(&self.config.data_dir, variant);
        let preparation = Preparation {
            keys: Arc::new(Keyring::open(&versions, keys).into()),
            versions,
            variant: variant.clone(),
            thresholds: self.config.eviction.clone(),
            client: self.control.client.clone(),
            store: pods.containers.images.store().clone(),
            engine: self.engine.clone(),
            sandboxes: pods.sandboxes.clone(),
        };
        Some(Driver {
            link: link.clone(),
            preparation,
            node: self.member.name.clone(),
            annotations: derived.annotations.subscribe(),
            ready: registration.ready.subscribe(),
            heard: registration.heard.subscribe(),
            links: self.control.nodes.links(),
            census: pods.census.clone(),
        })
    }

    pub(super) fn registration(
        &self,
        pods: &Pods,
        derived: &Derived,
        ingress: &Ingress,
        quic: watch::Receiver<SocketAddr>,
        refused: watch::Sender<bool>,
    ) -> Registration {
        let has_compiler = matches!(self.config.compile, Compile::Here(_));
        let takes_code = !has_compiler || self.config.shares_code;
        Registration {
            client: self.control.client.clone(),
            node: self.member.name.clone(),
            key: self.network.key.clone(),
            labels: self.config.labels.clone(),
            fixed_report: self.config.updates.fixed_report(),
            volume_features: features::announced(&pods.containers.mounter.shares),
            volumes: self.engine.volumes().clone(),
            announced_new_formats: self.engine.volumes().allows_new_formats(),
            compile: if has_compiler { "here" } else { dhow_runtime_contract::code::NO_COMPILER },
            code_settings: if takes_code { self.config.code.best_settings().to_string() } else { String::new() },
            quic,
            capacity: self.capacity.clone(),
            allocatable_pods: pods.allocatable_pods.subscribe(),
            first_pods: 0,
            images: pods.containers.images.store().clone(),
            standing: derived.standing.subscribe(),
            pressure: pods.eviction.pressure.subscribe(),
            links: self.control.nodes.links(),
            host_ports: ingress.host_ports.subscribe(),
            ready: watch::Sender::new(false),
            heard: watch::Sender::new(false),
            refused,
            counters: self.counters.clone(),
            site: self.control.site.clone(),
            disconnection: self.control.disconnection.clone(),
            faults: self.control.faults.clone(),
        }
    }
}
