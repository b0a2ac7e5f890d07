//! Runs the containers of Pods that are set up, and commands, probes and hooks in them.
//!
//! `start` pulls and starts a container, using `prepare` and `linking`. `exec` and `toolbox` run commands alongside it.

mod commands;
mod entry;
mod env_files;
pub(crate) mod exec;
pub(crate) mod hooks;
pub(crate) mod limit_files;
mod linking;
pub(crate) mod mqtt_home;
pub(crate) mod panics;
mod prefetch;
mod prepare;
pub(crate) mod probes;
mod quick_code;
pub(crate) mod saved_exits;
mod shim;
pub(crate) mod slots;
pub(crate) mod start;
mod termination_message;
pub(crate) mod toolbox;

use std::sync::Arc;
use std::time::Duration;

use dhow_agent::ContainerRef;
use dhow_engine::Engine;
use dhow_switch::Switch;
use tokio::sync::watch;

use crate::containers::slots::Slots;
use crate::events::Recorder;
use crate::guests::credentials::Credentials;
use crate::hardware::Hardware;
use crate::images::Images;
use crate::last_known::LastKnown;
use crate::layout::Layout;
use crate::logs::Logs;
use crate::network::service_links::ServiceLinks;
use crate::objects::ObjectReader;
use crate::pod_views::location::Location;
use crate::sandbox::Sandboxes;
use crate::volumes::VolumeSizes;
use crate::volumes::mounter::Mounter;

/// The resources that containers take, and the sources of their programs, environments and files.
pub(crate) struct Containers {
    /// The longest grace period, once the agent is stopping.
    pub(crate) shutdown: watch::Sender<Option<Duration>>,
    /// Held for the guests, because the engine's handle is weak.
    pub(crate) credentials: Arc<Credentials>,
    pub(crate) slots: Arc<Slots>,
    pub(crate) hardware: Hardware,
    pub(crate) engine: Engine,
    pub(crate) sandboxes: Arc<Sandboxes>,
    pub(crate) images: Arc<Images>,
    pub(crate) objects: Arc<ObjectReader>,
    pub(crate) mounter: Arc<Mounter>,
    pub(crate) volume_sizes: VolumeSizes,
    pub(crate) service_links: ServiceLinks,
    pub(crate) location: Location,
    pub(crate) switch: Switch,
    pub(crate) layout: Layout,
    pub(crate) logs: Arc<Logs>,
    pub(crate) events: Recorder,
    pub(crate) last_known: Arc<LastKnown>,
}

impl Containers {
    /// Kills all containers, and exports the rest of their logs.
    pub(crate) async fn kill_all(&self) {
        self.engine.shutdown().await;
        if let Some(exporter) = &self.logs.exporter {
            exporter.finish_all().await;
        }
    }
}

/// Identifies one run of a container.
#[derive(Clone, Copy)]
struct AttemptRef<'a> {
    at: &'a ContainerRef,
    attempt: u32,
}
