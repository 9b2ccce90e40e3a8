//! What follows from the survey of a mirror: which node serves as its primary, and on which members it can count.
//!
//! Invariant: a member counts only if it has just said that it is ready, and the primary has just said that this member
//! follows it. The functions are for a survey whose cluster is a mirror.

use crate::config::{FOLLOWER_LAG_MS_MAX, MEMBERS_MAX};
use crate::message::description::survey::Survey;
use crate::message::description::{ClusterNode, FollowerDescription, MirrorDescription};

/// It also lags if it lacks more bytes of changes than these.
const FOLLOWER_LAG_BYTES_MAX: u64 = 32 << 20;

impl Survey {
    /// The primary that the topology log names, unless it fails to confirm that.
    #[must_use]
    pub fn serving_primary(&self) -> Option<&ClusterNode> {
        let confirms = |node: &&ClusterNode| match self.members.get(&node.name) {
            Some(member) => member.is_primary && member.is_ready,
            None => self.serves(node),
        };
        self.cluster.primary().filter(confirms)
    }

    /// What the primary says of a node that is connected to it.
    #[must_use]
    pub fn follower(&self, name: &str) -> Option<&FollowerDescription> {
        let primary = self.members.get(&self.cluster.primary()?.name)?;
        primary.followers.iter().find(|follower| follower.name == name)
    }

    /// The part of a node in a word: `primary`, `follower`, or `spare` if it is no member.
    #[must_use]
    pub fn role_of(&self, node: &ClusterNode) -> &'static str {
        match &self.cluster.mirror {
            Some(mirror) if mirror.primary.as_ref() == Some(&node.name) => "primary",
            Some(mirror) if mirror.members.contains(&node.name) => "follower",
            _ => "spare",
        }
    }

    /// Why a node is neither the primary nor a whole follower that keeps up with it, if so.
    #[must_use]
    pub fn why_out_of_step(&self, node: &ClusterNode) -> Option<String> {
        let name = &node.name;
        let state = self.state_of(node);
        let member = self
            .members
            .get(name)
            .filter(|_| !["starting", "stopping", super::STALLED, super::STUCK].contains(&state));
        let Some(member) = member else { return Some(format!("{name} is {state}")) };
        let why = match self.serving_primary() {
            _ if !member.is_whole() => "does not have all keys yet",
            None => "has no primary",
            Some(primary) if primary.name == *name => return None,
            Some(_) if !self.follows(node) => "does not follow the primary",
            Some(_) if self.lags(node) => "lags behind the primary",
            Some(_) => return None,
        };
        Some(format!("{name} {why}"))
    }

    /// Whether a node is a whole follower of the primary, by the word of both.
    pub(super) fn follows(&self, node: &ClusterNode) -> bool {
        self.members.get(&node.name).is_some_and(|member| member.is_ready)
            && self.follower(&node.name).is_some_and(FollowerDescription::is_in_step)
    }

    pub(super) fn lags(&self, node: &ClusterNode) -> bool {
        let bytes_max = if self.has_full_disk(node) { 0 } else { FOLLOWER_LAG_BYTES_MAX };
        self.follower(&node.name)
            .is_some_and(|it| it.lag_ms > FOLLOWER_LAG_MS_MAX || it.lag_bytes > bytes_max)
    }

    /// Whether a node reports that its disk is full.
    #[must_use]
    pub fn has_full_disk(&self, node: &ClusterNode) -> bool {
        self.reports.get(&node.name).and_then(|report| report.disk).is_some_and(|disk| disk.full)
    }

    /// Whether the mirror has a primary, and a majority of its members serves.
    pub(super) fn commits(&self, mirror: &MirrorDescription) -> bool {
        let serving = self.names(|node| mirror.members.contains(&node.name) && self.serves(node));
        self.serving_primary().is_some() && serving.len() > mirror.members.len() / 2
    }

    /// The changes of the members or of the primary that have been requested and have not ended.
    pub(super) fn changes_of(mirror: &MirrorDescription) -> impl Iterator<Item = String> {
        let leaving = mirror.leaving.iter().map(|name| format!("{name} is leaving"));
        leaving.chain(mirror.switches_over.then(|| "the primary is handing over".to_owned()))
    }

    /// Why a node has not reached the place that it will keep, if so.
    pub(super) fn why_unsettled(&self, mirror: &MirrorDescription, node: &ClusterNode) -> Option<String> {
        let gets_seat = !mirror.members.contains(&node.name) && mirror.members.len() < MEMBERS_MAX;
        self.why_out_of_step(node).or_else(|| gets_seat.then(|| format!("{} is not a member yet", node.name)))
    }
}
