//! Compares the node's data with the primary's before it is replaced or removed, and sets it aside if it has more.

use dhow_quic::BiStream;
use dhow_replication::{Content, In, Lineage};
use dhow_tasks::boxed;
use dhow_types::NodeName;
use dhow_volume::CopyError;
use tokio::time::timeout;

use super::super::disk::Disk;
use super::super::lineages;
use super::super::receiver::Offer;
use super::{Driver, Event};

/// With this many tasks, a volume answers no further question. The node that asks tries again.
pub(super) const TASKS_MAX: usize = 64;

impl Driver {
    pub(super) fn lineage(&self) -> Lineage {
        self.state.as_ref().map(|state| state.lineage.clone()).unwrap_or_default()
    }

    /// Lets a stream write if its primary covers the node's data. Otherwise returns the input that says so.
    pub(super) async fn judge(&mut self, offer: Offer) -> Result<Option<In>, CopyError> {
        let Offer { stream, lineage, own, is_beside, consent } = offer;
        let mut known = self.lineage();
        if self.receiving.as_ref().is_none_or(|receiving| receiving.id != stream) {
            return Ok(None);
        }
        if !is_beside && own.is_some_and(|own| !lineage.covers(own, &known)) {
            return Ok(Some(In::Uncovered { stream, can_fail_over: !self.context.settings.is_local }));
        }
        known.follow(own, &lineage);
        if known != self.lineage() {
            self.save(|state| state.lineage = known).await?;
        }
        let _closed = consent.send(());
        Ok(None)
    }

    pub(super) fn compare(&mut self, version: u64, primary: NodeName) {
        let context = self.context.clone();
        let known = self.lineage();
        // Each attempt would add a thread that waits for a hung disk.
        if context.disk.busy.elapsed() >= super::TICK {
            return;
        }
        let is_covered = async move {
            let lineage = timeout(lineages::TIMEOUT, lineages::ask(&context.fabric, &context.handle, &primary))
                .await
                .ok()?
                .ok()?;
            let own = context.on_disk(Disk::position).await.ok()?;
            Some(lineage.zip(own).is_none_or(|(lineage, own)| lineage.covers(own, &known)))
        };
        self.tasks.spawn(boxed(async move {
            is_covered.await.map_or(Event::Wake, |is_covered| Event::Input(In::Compared { version, is_covered }))
        }));
    }

    /// Answers only while this node serves the volume.
    pub(super) fn answer_question(&mut self, stream: BiStream) {
        if self.leading.as_ref().is_some_and(|leading| leading.volume.check().is_ok()) && self.tasks.len() < TASKS_MAX {
            let answer = timeout(lineages::TIMEOUT, lineages::answer(stream, self.lineage()));
            self.tasks.spawn(boxed(async move {
                let _ended = answer.await;
                Event::Wake
            }));
        }
    }

    /// Keeps the copies in sync that are being compared after damage. Dropped, they could not take over.
    pub(super) async fn await_comparisons(&mut self) -> Result<(), CopyError> {
        if self.leading.as_ref().is_some_and(|leading| leading.volume.comparison().holds_changes) {
            for (node, _) in self.context.status.behind().into_iter().filter(|(_, it)| it.rebuild_percent.is_some()) {
                self.step(Some(In::Comparing(node))).await?;
            }
        }
        Ok(())
    }

    /// Gives up a directory that does not match its copy. It is set aside when a copy has taken over.
    pub(super) async fn differs(&self, run: u64, error: &CopyError) -> Result<Option<In>, CopyError> {
        let Some(leading) = self.leading.as_ref().filter(|leading| leading.run == run) else { return Ok(None) };
        if self.context.settings.is_local {
            return Ok(None);
        }
        self.context.set_fault(Some(error.to_string()));
        // A killed agent may have made one change that it had not numbered yet. But a directory that keeps its
        // position and leads again would overwrite the copy.
        let can_give_way = self.member.record().is_some_and(|it| it.in_sync.len() > 1 + self.member.silent().len());
        let volume = leading.volume.clone();
        let is_expected = leading.was_killed && leading.volume.last() == 0 && can_give_way;
        let give_up = move |disk: &mut Disk| {
            volume.close();
            if !is_expected || volume.has_uncompared_damage() {
                disk.forget_position()?;
            }
            // A directory without a position overwrites no copy.
            volume.end_comparison(volume.comparison().round);
            Ok(())
        };
        self.context.on_disk(give_up).await?;
        Ok(Some(In::Degraded(Content::Suspect)))
    }

    pub(super) async fn set_aside(&self) -> Result<(), CopyError> {
        self.context.on_disk(|disk| disk.set_aside(dhow_tasks::now().as_ms() / 1000)).await?;
        self.context.set_fault(None);
        self.context.storage.replication.list_copies_again();
        Ok(())
    }
}
