//! Collects the facts about a volume's nodes and Pods.

use crate::drivers::{Disks, replicated};
use crate::plan::Ctx;
use crate::scheduler::{Fit, Placement};
use crate::views::{Claim, ConditionStatus, Node, Phase, Pod, Volume, resource, stays_on_lost_node, tolerations};
use dhow_api::meta;
use dhow_replication::steps::{Health, Site, Situation};
use dhow_replication::{DISK_FULL, Parameters, Record};
use dhow_state::{Key, Object};
use dhow_types::{ColdSort, NodeName};
use std::sync::Arc;

/// The fault of a copy whose node has lost a feature.
pub(super) const UNSUPPORTED: &str = "its agent does not support replication or the volume's formats";

/// The facts about one volume.
pub(super) struct Survey<'a> {
    pub(super) volume: &'a Arc<Volume>,
    pub(super) claim: Option<&'a Arc<Claim>>,
    pub(super) record: &'a Record,
    /// The Pods with the claim that are bound to a node and have not ended, the oldest first.
    pub(super) users: Vec<User<'a>>,
    pub(super) situation: Situation,
    pub(super) scope: replicated::Scope,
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
        users.cold_sort_by_key(|user| user.pod.created);
        let parameters = match volume.local_node {
            Some(_) => Parameters { copies: 1, ..Parameters::default() },
            None => replicated::parameters(&volume.attributes).unwrap_or_default(),
        };
        let situation = Situation {
            copies: parameters.copies,
            is_pinned: users.iter().any(|user| *user.node == record.primary && pin(ctx, user).is_some()),
            is_starting: users.iter().any(|user| user.pod.phase != Phase::Running),
            diverged: volume.reports.diverged().cloned().collect(),
            failed_target: volume
                .move_to
                .clone()
                .filter(|node| volume.reports.fault(node).is_some() && health(ctx, node) == Health::Ready),
            used_on: users.iter().map(|user| user.node.clone()).collect(),
            ..Situation::default()
        };
        let scope = replicated::Scope::of_volume(ctx.cache, volume);
        let mut survey = Self { volume, claim, record, users, situation, scope, obstacle: None, next_overdue_ms: None };
        record.members.iter().for_each(|name| survey.add_site(ctx, name, parameters.rebuild_after_s));
        survey.situation.is_pinned |= survey.stranded(ctx).is_some();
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

    /// Returns whether a member's agent cannot replicate or read the volume.
    pub(super) fn is_unsupported(&self, node: &NodeName) -> bool {
        self.situation.sites.get(node).is_some_and(|site| site.is_unsupported)
    }

    /// Returns the failure of a member's copy.
    pub(super) fn fault(&self, node: &NodeName) -> Option<&str> {
        self.is_unsupported(node).then_some(UNSUPPORTED).or_else(|| self.volume.reports.fault(node))
    }

    /// Returns whether a requested move has reached its node.
    pub(super) fn is_moved(&self) -> bool {
        self.volume.move_to.is_some() && self.volume.move_to.as_ref() == self.record.leader()
    }

    /// Returns advice about a copy on a node that may not hold it, other than the target of a move.
    pub(super) fn misplaced(&self, ctx: &Ctx<'_>) -> Option<String> {
        let members = self.record.members.iter().filter(|name| self.volume.move_to.as_ref() != Some(*name));
        let mut nodes = members.filter_map(|name| ctx.cache.named::<Node>(name.as_str()));
        let name = nodes.find(|node| !self.scope.admits(node))?.name();
        Some(if name == self.record.primary {
            format!("The primary belongs on a {}. Restart its Pod, or use `dhow volume move`.", self.scope.describe())
        } else {
            format!("The copy on node {name} stays until it is replaced: {}.", self.scope.spare_needs())
        })
    }

    /// Returns a Pod on a full primary that no other node would accept. Where it is, it works again as soon as the disk
    /// has room. A replacement could not even return there until the taint for disk pressure ends, minutes later.
    pub(super) fn stranded(&self, ctx: &Ctx<'_>) -> Option<&'a Pod> {
        let Record { primary, members, .. } = self.record;
        if self.fault(primary) != Some(DISK_FULL) || self.health(primary) != Health::Ready {
            return None;
        }
        let is_open = |node: &&Arc<Node>| {
            let name = node.name();
            name != *primary
                && health(ctx, &name) == Health::Ready
                && (self.scope.admits(node) || members.contains(&name))
        };
        let pods = self.users.iter().filter(|user| user.node == primary).map(|user| &**user.pod);
        pods.filter(|pod| !pod.deleting())
            .find(|pod| !ctx.cache.all::<Node>("").filter(is_open).any(|node| fits(pod, node)))
    }

    fn is_readable_on(&self, node: &Node) -> bool {
        !self.record.new_formats || node.supports(replicated::FORMATS_FEATURE)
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
            is_unreachable: self.volume.reports.is_unreachable(self.record, name),
            has_fault: self.volume.reports.fault(name).is_some(),
            is_unsupported: self.volume.local_node.is_none()
                && !(node.supports(replicated::FEATURE) && self.is_readable_on(node)),
            is_draining: node.unschedulable,
            is_excluded: self.scope.excludes(node),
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
            match self.check_target(ctx, node).and_then(|()| if is_move { self.check_pods(ctx, node) } else { Ok(()) })
            {
                Ok(()) => return (self.situation.wanted, self.situation.is_patient) = (Some(node.clone()), is_move),
                Err(why) => drop(self.obstacle.get_or_insert(why)),
            }
        }
    }

    /// Refuses a move that would evict a Pod whose replacement could not start on the target.
    fn check_pods(&self, ctx: &Ctx<'_>, target: &NodeName) -> Result<(), String> {
        let Some(node) = ctx.cache.named::<Node>(target.as_str()).filter(|_| health(ctx, target) == Health::Ready)
        else {
            return Ok(());
        };
        let is_misfit = |user: &&User<'_>| !fits(user.pod, node);
        let is_evicted =
            |user: &&User<'_>| user.node != target && user.pod.controller.is_some() && !user.pod.deleting();
        let misfit = self.users.iter().filter(is_evicted).find(is_misfit).filter(|_| *target != self.record.primary);
        misfit.map_or(Ok(()), |user| {
            let pod = &user.pod.object.key.name;
            Err(format!(
                "Pod {pod} cannot run on node {target}, which is cordoned or tainted, or which it does not select"
            ))
        })
    }

    fn check_target(&self, ctx: &Ctx<'_>, name: &NodeName) -> Result<(), String> {
        let Record { primary, members, .. } = self.record;
        if name == primary {
            return Ok(());
        }
        let node = ctx.cache.named::<Node>(name.as_str()).ok_or_else(|| format!("node {name} does not exist"))?;
        // A move may change the volume's Site. A Pod may only use a misplaced copy that exists already.
        let is_allowed = match self.volume.move_to.as_ref() == Some(name) {
            true => self.scope.selects(node),
            false => self.scope.admits(node) || members.contains(name),
        };
        if !is_allowed {
            return Err(format!("{name} is not a {}", self.scope.describe()));
        }
        let ends = ctx.cache.named::<Node>(primary.as_str()).into_iter().chain([node]);
        if let Some(old) = ends.into_iter().find(|node| !node.supports(replicated::FEATURE)) {
            return Err(format!("the agent of node {} does not support replication", old.object.key.name));
        }
        if !self.is_readable_on(node) {
            return Err(format!("the volume needs a newer agent on node {name}: update it, and finalize the update"));
        }
        // Users can create local volumes with the same handle. A move would overwrite or remove the other's directory.
        let is_twin = |other: &&Arc<Volume>| {
            other.handle == self.volume.handle && other.name() != self.volume.name() && other.primary().is_some()
        };
        if let Some(twin) = self.volume.local_node.as_ref().and_then(|_| ctx.cache.all::<Volume>("").find(is_twin)) {
            return Err(format!("volume {} has the same volumeHandle", twin.name()));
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

fn fits(pod: &Pod, node: &Node) -> bool {
    let mut pod = pod.object.tree();
    meta::remove(&mut pod, "spec.nodeName");
    Placement::of(&pod["spec"]).fit(node) == Fit::Starts
}

/// Returns the ready nodes with a current copy that report the silence of a replicated volume's primary.
pub(super) fn witnesses<'a>(ctx: &Ctx<'a>, volume: &'a Volume) -> impl Iterator<Item = &'a Arc<Node>> + use<'a> {
    let cache = ctx.cache;
    let record = volume.record.iter().filter(|_| volume.local_node.is_none());
    let nodes = record.flat_map(|record| volume.reports.missing_primary(record));
    nodes.filter_map(|name| cache.named::<Node>(name.as_str())).filter(|node| node.ready == Some(ConditionStatus::True))
}

/// Returns the reason why a Pod cannot be deleted and restarted on another node.
pub(super) fn pin<'a>(ctx: &Ctx<'a>, user: &User<'a>) -> Option<&'static str> {
    let pod = user.pod;
    let can_leave = |volume: &Arc<Volume>| match (&volume.record, volume.driver) {
        (Some(record), _) if volume.local_node.is_some() => record.primary != *user.node,
        (Some(record), _) => record.in_sync.iter().any(|node| node != user.node && health(ctx, node) == Health::Ready),
        (None, driver) => driver.is_some_and(|driver| !driver.on_node_disk),
    };
    // Nothing fences a share, and a Pod that is only cut off keeps writing to it.
    let is_exclusive_share = |volume: &Arc<Volume>| {
        volume.primary().is_none() && !volume.offered.modes.iter().any(|mode| mode.ends_with("Many"))
    };
    let has_lost_node = |volume: &'a Arc<Volume>| {
        volume.record.as_ref().is_some_and(|record| volume.local_node.is_none() && record.primary != *user.node)
            || witnesses(ctx, volume).any(|node| fits(pod, node))
    };
    if !volumes(ctx, pod).all(can_leave) {
        Some("uses a volume that has no current copy on another node")
    } else if volumes(ctx, pod).any(is_exclusive_share) {
        Some("may still write to a shared volume that is for one node only")
    } else if pod.deleting() {
        None
    } else if user.health == Health::Lost
        && ctx.cache.named::<Node>(user.node.as_str()).is_some_and(|node| ctx.cache.is_in_offline_grace(node))
        && !volumes(ctx, pod).any(has_lost_node)
    {
        Some("is at a Site whose replacePodsAfter has not passed")
    } else if pod.controller.is_none() {
        Some("has no controller that would replace it")
    } else {
        stays_on_lost_node(&tolerations(&pod.object)).then_some("tolerates an unreachable node without a time limit")
    }
}

/// Returns the volumes of the claims that outlive a Pod.
pub(super) fn volumes<'a>(ctx: &Ctx<'a>, pod: &'a Pod) -> impl Iterator<Item = &'a Arc<Volume>> {
    let cache = ctx.cache;
    pod.claims.iter().filter(|name| !pod.ephemeral_claims.contains(name)).filter_map(move |name| {
        let key = Key::new(resource::CLAIMS, Arc::clone(&pod.object.key.namespace), name.as_str());
        cache.named::<Volume>(cache.get::<Claim>(&key)?.volume.as_deref()?)
    })
}
