//! Carries out the actions of a member.

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use dhow_replication::{Call, In, LinkId, Out, Point, Request, Seq, StreamId};
use dhow_tasks::boxed;
use dhow_types::NodeName;
use dhow_volume::{CopyError, Position, Replicated, Volume};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::super::receiver::{Receiver, Reply};
use super::super::state_file::State;
use super::super::status::LinkStatus;
use super::super::{Failure, blocking, position};
use super::sender::Sender;
use super::{Context, Driver, Event, Leading, Receiving, reports};
use crate::volumes::local;

impl Driver {
    pub(super) async fn perform(&mut self, action: Out) -> Result<(), CopyError> {
        match action {
            Out::Store(stored) => {
                let settings = self.context.settings.clone();
                let synced_at = self.synced_at;
                let (dirty_boot, lineage) = self.state.take().map(|it| (it.dirty_boot, it.lineage)).unwrap_or_default();
                self.state = Some(State { settings, stored: *stored, lineage, dirty_boot, synced_at });
                self.save(|_| {}).await?;
            }
            Out::Request(request) => self.request(request),
            Out::Create => {
                let dir = self.context.paths.plain.clone();
                blocking(move || {
                    local::create(&dir).map_err(|error| io::Error::other(dhow_types::Chain(&error).to_string()))
                })
                .await?;
                self.tasks.spawn(boxed(std::future::ready(Event::Input(In::Created))));
            }
            Out::Remove => {
                self.context.on_disk(|disk| Ok(disk.remove()?)).await?;
                self.context.set_fault(None);
                self.context.storage.replication.list_copies_again();
                tracing::info!(volume = self.context.settings.volume, "removed a copy that is no longer needed");
            }
            Out::SetAside => self.set_aside().await?,
            Out::Compare { version, with } => self.compare(version, with),
            Out::Probe => {
                let fabric = self.context.fabric.clone();
                self.tasks.spawn(boxed(async move {
                    if fabric.reaches_control_node().await { Event::Input(In::Reachable) } else { Event::Wake }
                }));
            }
            // The stream's task has no consent to write, and ends once it has sent this.
            Out::Object(id) => {
                self.receiving.take_if(|one| one.id == id).map(|one| one.replies.send_replace(Reply::Objection));
            }
            Out::Lead { is_proven } => self.lead(is_proven).await?,
            Out::Resign => self.resign().await?,
            Out::Borrow { from, epoch } => self.borrow(from, epoch),
            Out::Lend(id) => self.lend(id),
            Out::Accept(id) => self.accept(id, false),
            Out::AcceptBeside(id) => self.accept(id, true),
            Out::Close(id) => self.close(id),
            Out::Ack { stream, seq } => {
                self.receiving
                    .iter()
                    .filter(|one| one.id == stream)
                    .for_each(|one| _ = one.replies.send_replace(Reply::Ack(seq)));
                self.context.set_fault(None);
                self.rest.reset();
                self.heard.1 = Instant::now();
                self.note_current();
            }
            Out::Connect { link, to, epoch } => self.connect(link, to, epoch),
            action => self.perform_as_primary(&action),
        }
        Ok(())
    }

    fn perform_as_primary(&mut self, action: &Out) {
        let Some(Leading { volume, links, .. }) = &mut self.leading else { return };
        match action {
            Out::Confirm { seq, .. } => volume.confirm(*seq),
            Out::Flush(link) => links.get(link).into_iter().for_each(|(_, flush)| flush.notify_one()),
            Out::Disconnect(link) => links.remove(link).into_iter().for_each(|(task, _)| task.abort()),
            Out::Fence | Out::Unfence => {
                let volume = volume.clone();
                let is_fenced = *action == Out::Fence;
                if is_fenced {
                    tracing::warn!(
                        volume = self.context.settings.volume,
                        "fenced a volume: a copy and the control plane are unreachable"
                    );
                }
                self.set_fenced(&volume, is_fenced);
            }
            _ => {}
        }
    }

    /// A `local` volume is never fenced: it has no failover, and its Pod may have started before the move did.
    pub(super) fn set_fenced(&self, volume: &Volume, is_fenced: bool) {
        if volume.is_replicated() {
            self.context.status.is_fenced.store(is_fenced, Relaxed);
            if is_fenced { volume.fence() } else { volume.unfence() }
        }
    }

    /// Changes the state, if there is one, and writes it durably.
    pub(super) async fn save(&mut self, change: impl FnOnce(&mut State)) -> io::Result<()> {
        let Some(state) = &mut self.state else { return Ok(()) };
        state.synced_at = self.synced_at;
        change(state);
        let mut file = self.file.clone();
        let state = state.clone();
        let context = self.context.clone();
        self.file = blocking(move || context.saving.time(|| file.write(&state)).map(|()| file)).await?;
        Ok(())
    }

    fn request(&mut self, request: Request) {
        let context = self.context.clone();
        self.tasks.spawn(boxed(async move {
            let call = Call { volume: context.settings.volume.clone(), request: Some(request), report: None };
            reports::call(&context, &call).await.map_or(Event::Wake, |answer| {
                Event::Input(In::Answer { record: answer.record, accepted: answer.refused.is_none() })
            })
        }));
    }

    async fn lead(&mut self, is_proven: bool) -> Result<(), CopyError> {
        let context = self.context.clone();
        let record = self.member.record();
        let (epoch, is_forced) = record.map_or((0, false), |record| (record.epoch, record.forced));
        let from = context.on_disk(super::Disk::keep_position).await?;
        let mut run = 0;
        let is_known = ![Point::FOREIGN, Point::default()].contains(&from) && !is_forced && !context.settings.is_local;
        let is_resumed = std::mem::take(&mut self.was_whole) && is_known && context.paths.plain.exists();
        let resumed_at = is_resumed.then_some(Position { epoch: from.run, seq: from.seq });
        let was_killed = is_resumed && self.state.as_ref().is_some_and(|state| state.dirty_boot.is_some());
        self.save(|state| {
            let random = RandomState::new().hash_one(std::time::SystemTime::now());
            run = state.lineage.begin(from, &state.stored.record, is_proven, random);
            state.dirty_boot = Some(context.boot.clone());
        })
        .await?;
        let open = move |disk: &mut super::Disk| {
            let Context { storage, settings, paths, .. } = &*context;
            disk.promote(is_forced)?;
            // A `local` volume does not number all its changes, so no copy is known to have the last.
            position::write(paths, Point { run, seq: if settings.is_local { Seq::MAX } else { 0 } })?;
            if settings.is_local {
                return Ok(storage.engine.volumes().open(&paths.plain));
            }
            let options = Replicated { hold_responses: settings.hold_responses };
            let volume = storage.engine.volumes().open_replicated(&paths.plain, options)?;
            Ok(position::track(paths, &volume).map(|()| volume)?)
        };
        let volume = self.context.on_disk(open).await?;
        self.set_fenced(&volume, true);
        self.context.gate.send_modify(|gate| gate.volume = Some(volume.clone()));
        let mut wanted = volume.wanted();
        let mut failure = volume.failure();
        wanted.mark_changed();
        failure.mark_changed();
        self.leading = Some(Leading {
            volume,
            run,
            resumed_at,
            was_killed,
            unlinked: [].into(),
            wanted,
            failure,
            usage: None,
            links: [].into(),
        });
        tracing::info!(volume = self.context.settings.volume, epoch, "leading a volume");
        Ok(())
    }

    async fn resign(&mut self) -> io::Result<()> {
        let Some(Leading { volume, links, .. }) = self.leading.take() else { return Ok(()) };
        links.values().for_each(|(task, _)| task.abort());
        self.context.status.is_fenced.store(false, Relaxed);
        tracing::info!(volume = self.context.settings.volume, "no longer leading a volume");
        blocking(move || io::Result::Ok(volume.close())).await?;
        self.context.restart_containers();
        Ok(())
    }

    /// Ends a life. If it `is_orderly`, a reboot then finds the primary's directory as it was.
    pub(super) async fn shut_down(&mut self, is_orderly: bool) -> Result<(), CopyError> {
        *self.context.disk.writer.lock() = None;
        self.tasks.shutdown().await;
        self.context.set_access(Err("the volume has stopped on this node".to_owned()));
        // The Pod of a `local` volume does not depend on the member.
        self.leading.take_if(|leading| !leading.volume.is_replicated());
        self.context.status.is_primary.store(false, Relaxed);
        let Some(failure) = self.leading.as_ref().map(|leading| leading.failure.clone()) else { return Ok(()) };
        self.resign().await?;
        if is_orderly && failure.borrow().is_none() {
            let dir = self.context.paths.plain.clone();
            blocking(move || dhow_files::sync_file_system(&dir)).await?;
            self.save(|state| state.dirty_boot = None).await?;
        }
        Ok(())
    }

    fn connect(&mut self, id: LinkId, to: NodeName, epoch: u64) {
        let lineage = self.lineage();
        let members = self.member.record().into_iter().flat_map(|record| &record.members);
        let others = members.filter(|node| **node != to && **node != self.context.storage.node).cloned().collect();
        let Some(Leading { volume, run, resumed_at, links, .. }) = &mut self.leading else { return };
        let flush = Arc::new(Notify::new());
        let status = Arc::new(LinkStatus::default());
        self.context.status.links.lock().insert(to.clone(), Arc::downgrade(&status));
        let context = self.context.clone();
        let volume = volume.clone();
        let inputs = self.inputs.0.clone();
        let run = *run;
        let resumed_at = *resumed_at;
        let sender = Sender {
            context,
            volume,
            id,
            epoch,
            run,
            lineage,
            resumed_at,
            others,
            flush: flush.clone(),
            status,
            inputs,
        };
        let task = self.tasks.spawn(boxed(async move {
            let volume = &sender.context.settings.volume;
            match sender.run(&to).await {
                Ok(()) => {}
                // Through the queue, because a finished task counts as a closed link.
                Err(Failure::Objection) => {
                    if sender.inputs.send(In::Objected(id)).await.is_ok() {
                        tokio::time::sleep(super::TICK).await;
                    }
                }
                Err(Failure::Link(error)) => tracing::debug!(volume, copy = %to, %error, "a link to a copy has ended"),
                Err(Failure::Data(error @ CopyError::Differs(_))) => return Event::Differs { run, error },
                Err(Failure::Data(error)) => {
                    if sender.context.status.blocked.lock().insert(to.clone(), error.to_string()).is_none() {
                        tracing::warn!(volume, copy = %to, %error, "sending a volume to a copy failed");
                    }
                }
            }
            Event::Input(In::LinkClosed(id))
        }));
        links.insert(id, (task, flush));
    }

    fn accept(&mut self, id: StreamId, is_beside: bool) {
        let Some(stream) = self.offered.1.take() else { return };
        let disk = self.context.disk.clone();
        let inputs = self.inputs.0.clone();
        let (replies, replied) = watch::channel(Reply::Ack(0));
        self.lending.take().inspect(|task| task.abort());
        *disk.writer.lock() = Some(id);
        let receiver =
            Receiver { disk, id, content: self.member.content(), is_beside, inputs, offers: self.offers.0.clone() };
        let task = self.tasks.spawn(boxed(async move {
            match receiver.run(stream, replied).await {
                Err(Failure::Data(error)) => Event::CopyFailed(id, error),
                Ok(()) | Err(Failure::Link(_) | Failure::Objection) => Event::Input(In::StreamClosed(id)),
            }
        }));
        self.receiving = Some(Receiving { id, task, replies, is_beside });
    }

    fn close(&mut self, id: StreamId) {
        if let Some(receiving) = self.receiving.take_if(|receiving| receiving.id == id) {
            *self.context.disk.writer.lock() = None;
            receiving.task.abort();
        } else if id == StreamId(self.offered.0) && self.offered.1.take().is_some() {
            tracing::debug!(volume = self.context.settings.volume, "refused data from a node that is not the primary");
        }
    }
}
