//! Has damaged images pulled again, and reports those for which that fails.

use std::sync::Arc;
use std::time::SystemTime;

use dhow_agent::EventKind;
use dhow_image::{DamagedImage, PullError};
use dhow_tasks::Stop;
use dhow_types::{Backoff, Chain};

use super::gc::{self, Collector};
use crate::events::record_node_event;
use crate::objects::ObjectReader;
use crate::status::faults::{Faults, IMAGE_DAMAGED};

const RETRY: Backoff = Backoff::from_ms(1_000, 300_000);

/// The parts that a repair needs.
pub(crate) struct Repairer {
    pub(crate) collector: Arc<Collector>,
    pub(crate) objects: Arc<ObjectReader>,
    pub(crate) faults: Faults,
}

impl Repairer {
    /// Repairs until told to stop.
    pub(crate) async fn run(self, stop: Stop) {
        while stop.or(self.repair_next()).await.is_some() {}
    }

    /// Waits for damage, and tries until no image has any.
    async fn repair_next(&self) {
        let store = self.collector.images.store();
        store.damage_found().await;
        let mut retry = RETRY;
        let mut shown = None;
        loop {
            let failures = self.attempt().await;
            let Some((image, error)) = failures.first() else { return };
            // The text of an error can differ each time, and each new fault is a write and an event.
            let state = (image.clone(), std::mem::discriminant(error), failures.len());
            if shown.as_ref().is_none_or(|(known, _)| *known != state) {
                let others = if failures.len() > 1 { " Other files or images are damaged too." } else { "" };
                let message =
                    format!("{} is damaged, and the repair failed: {}.{others}", describe(image), Chain(error));
                shown = Some((state, self.faults.raise(IMAGE_DAMAGED, "ImageRepairFailed", message)));
            }
            let _due = tokio::time::timeout(retry.next_delay(), store.damage_found()).await;
        }
    }

    /// Returns the images that stay damaged.
    async fn attempt(&self) -> Vec<(DamagedImage, PullError)> {
        let Collector { images, sandboxes, client, node, .. } = &*self.collector;
        let mut failures = Vec::new();
        for image in images.store().damaged() {
            if !images.store().is_damaged(&image.digest) {
                continue;
            }
            let pods: Vec<_> = sandboxes.known().into_iter().map(|(_, pod)| pod).collect();
            match images.repair(&self.objects, &image.name, &pods).await {
                Ok(()) => {
                    let message = format!("{} was damaged on the node's disk, and was pulled again.", describe(&image));
                    record_node_event(client, node, EventKind::Normal, "ImageRepaired", &message).await;
                }
                Err(error) => failures.push((image, error)),
            }
        }
        // Nobody can help an image that is unused and that its registry no longer provides. An offline node keeps it.
        for (image, _) in failures.iter().filter(|(_, error)| !matches!(error, PullError::Unreachable { .. })) {
            let checked = SystemTime::now();
            if self.collector.needed().is_some_and(|needed| !needed.contains(&image.digest)) {
                gc::remove(&self.collector, &image.digest, checked).await;
            }
        }
        let damaged = images.store().damaged();
        failures.retain(|(image, _)| damaged.contains(image));
        failures
    }
}

fn describe(DamagedImage { name, file, .. }: &DamagedImage) -> String {
    match file {
        Some(file) => format!("The file {file:?} of image `{name}`"),
        None => format!("The program of image `{name}`"),
    }
}
