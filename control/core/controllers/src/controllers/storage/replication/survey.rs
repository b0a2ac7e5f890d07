//! Collects the facts about a volume's nodes and Pods.

use crate::drivers::{Disks, replicated};
use crate::plan::Ctx;
use crate::replication::{Health, Site, Situation};
use crate::views::{Claim, ConditionStatus, Node, Phase, Pod, Volume, resource, stays_on_lost_node, tolerations};
use dhow_replication::{Parameters, Record};
use dhow_state::{Key, Object};
use dhow_types::NodeName;
use std::sync::Arc;

/// The facts about one volume.
pub(super) struct Survey<'a> {
    pub(super) volume: &'a Arc<Volume>,
    pub(super) claim: Option<&'a Arc<Claim>>,
    pub(super) record: &'a Record,
    /// The Pods with the claim that are bound to a node and have not ended, the oldest first.
    pub(super) users: Vec<User<'a>>,
    pub(super) situation: Situation,
    /// The reason why the volume cannot go to a node that needs it.
    pub(super) obstacle: Option<String>,
    /// The time until the copy on a node that is down is replaced.
    pub(super) next_overdue_ms: Option<u64>,
}

/// A Pod that uses the volume, or waits for it.
pub(super) struct User<'a> {
    pub(super) pod: &'a Arc<Pod>,
    pub(super) node: &'a NodeName,
    pub(super) health: Health,
}

impl<'a> Survey<'a> {
    pub(super) fn new(
        ctx: &Ctx<'a>,
        volume: &'a Arc<Volume>,
        claim: Option<&'a Arc<Claim>>,
        record: &'a Record,
    ) -> Self {
        let pods = claim.into_iter().flat_map(|claim| ctx.cache.pods_with(&claim.object.key));
        let user = |pod: &'a Arc<Pod>| pod.node.as_ref().map(|node| User { pod, node, health: health(ctx, node) });
        let mut users: Vec<User<'a>> = pods.filter(|pod| !pod.phase.is_terminal()).filter_map(user).collect();
        users.sort_by_key(|user| user.pod.created);
        let parameters = match volume.local_node {
            Some(_) => Parameters { copies: 1, ..Parameters::default() },
            None => replicated::parameters(&volume.attributes).unwrap_or_default(),
        };
        let situation = Situation {
            copies: parameters.copies,
            is_pinned: users.iter().any(|user| *user.node == record.primary && pin(ctx, user).is_some()),
            is_starting: users.iter().any(|user| user.pod.phase != Phase::Running),
            used_on: users.iter().map(|user| user.node.clone()).collect(),
            ..Situation::default()
        };
        let mut survey = Self { volume, claim, record, users, situation, obstacle: None, next_overdue_ms: None };
        record.members.iter().for_each(|name| survey.add_site(ctx, name, parameters.rebuild_after_s));
        survey.choose_primary(ctx);
        survey
    }

    /// Returns the object that events are about: the claim, which its users can read, or else the volume.
    pub(super) fn subject(&self) -> &Arc<Object> {
        self.claim.map_or(&self.volume.object, |claim| &claim.object)
    }

    /// Returns the state of a member.
    pub(super) fn health(&self, node: &NodeName) -> Health {
        self.situation.sites.get(node).map_or(Health::Deleted, |site| site.health)
    }

    /// Returns whether a requested move has reached its node.
    pub(super) fn is_moved(&self) -> bool {
        self.volume.move_to.is_some() && self.volume.move_to.as_ref() == self.record.leader()
    }

    fn add_site(&mut self, ctx: &Ctx<'_>, name: &NodeName, rebuild_after_s: u64) {
        let Some(node) = ctx.cache.named::<Node>(name.as_str()) else { return };
        let health = health(ctx, name);
        let left_ms = (node.ready_changed + rebuild_after_s * 1000).ms_since(ctx.now);
        if health != Health::Ready && left_ms > 0 {
            self.next_overdue_ms = Some(self.next_overdue_ms.map_or(left_ms, |ms| ms.min(left_ms)));
        }
        let site = Site {
            health,
            is_overdue: left_ms == 0,
            has_fault: self.volume.reports.fault(name).is_some(),
            is_draining: node.unschedulable,
            is_excluded: replicated::is_excluded(node),
            zone: node.zone().map(str::to_owned),
        };
        self.situation.sites.insert(name.clone(), site);
    }

    /// Finds the node that should be the primary: the target of a move, or else the node of a Pod.
    fn choose_primary(&mut self, ctx: &Ctx<'_>) {
        let Record { primary, members, .. } = self.record;
        // A local volume goes to no new node for the sake of a Pod.
        let may_draw = |user: &&User<'_>| self.volume.local_node.is_none() || members.contains(user.node);
        let waiting = self.users.iter().filter(|user| !user.pod.deleting() && user.health == Health::Ready);
        let of_pod = waiting.filter(may_draw).map(|user| user.node).min_by_key(|node| *node != primary);
        for (node, is_move) in [(self.volume.move_to.as_ref(), true), (of_pod, false)] {
            let Some(node) = node else { continue };
            match self.check_target(ctx, node) {
                Ok(()) => return (self.situation.wanted, self.situation.is_patient) = (Some(node.clone()), is_move),
                Err(why) => drop(self.obstacle.get_or_insert(why)),
            }
        }
    }

    fn check_target(&self, ctx: &Ctx<'_>, name: &NodeName) -> Result<(), String> {
        let Record { primary, members, .. } = self.record;
        if name == primary {
            return Ok(());
        }
        let node = ctx.cache.named::<Node>(name.as_str()).ok_or_else(|| format!("node {name} does not exist"))?;
        let ends = ctx.cache.named::<Node>(primary.as_str()).into_iter().chain([node]);
        if let Some(old) = ends.into_iter().find(|node| !node.supports(replicated::FEATURE)) {
            return Err(format!("the agent of node {} does not support replication", old.object.key.name));
        }
        if let Some(fault) = self.volume.reports.fault(name) {
            return Err(format!("the copy on node {name} has failed: {fault}"));
        }
        if health(ctx, name) != Health::Ready && !members.contains(name) {
            return Err(format!("node {name} is not ready"));
        }
        if !members.contains(name) && Disks::of(ctx.cache).free_bytes(node) < self.volume.offered.bytes {
            return Err(format!("node {name} does not have enough free storage"));
        }
        Ok(())
    }
}

fn health(ctx: &Ctx<'_>, name: &NodeName) -> Health {
    let Some(node) = ctx.cache.named::<Node>(name.as_str()) else { return Health::Deleted };
    match node.ready {
        Some(ConditionStatus::True) => Health::Ready,
        Some(ConditionStatus::Unknown) => Health::Lost,
        Some(ConditionStatus::False) | None => Health::NotReady,
    }
}

/// Returns the reason why a Pod cannot be deleted and restarted on another node.
pub(super) fn pin(ctx: &Ctx<'_>, user: &User<'_>) -> Option<&'static str> {
    let pod = user.pod;
    let can_leave = |volume: &Arc<Volume>| match (&volume.record, volume.driver) {
        (Some(record), _) if volume.local_node.is_some() => record.primary != *user.node,
        (Some(record), _) => record.in_sync.iter().any(|node| node != user.node && health(ctx, node) == Health::Ready),
        (None, driver) => driver.is_some_and(|driver| !driver.on_node_disk),
    };
    if !volumes(ctx, pod).all(can_leave) {
        Some("uses a volume that has no current copy on another node")
    } else if pod.deleting() {
        None
    } else if pod.controller.is_none() {
        Some("has no controller that would replace it")
    } else {
        stays_on_lost_node(&tolerations(&pod.object)).then_some("tolerates an unreachable node without a time limit")
    }
}

/// Returns the volumes of the claims that outlive a Pod.
pub(super) fn volumes<'a>(ctx: &Ctx<'a>, pod: &'a Pod) -> impl Iterator<Item = &'a Arc<Volume>> {
    let cache = ctx.cache;
    pod.claims.iter().filter(|name| !pod.brought.contains(name)).filter_map(move |name| {
        let key = Key::new(resource::CLAIMS, Arc::clone(&pod.object.key.namespace), name.as_str());
        cache.named::<Volume>(cache.get::<Claim>(&key)?.volume.as_deref()?)
    })
}
