//! What the answers of the hosts of `--join` mean.

use std::collections::BTreeSet;
use std::fmt;

use mds_types::{NodeId, planted};

use super::introduction::{Introduction, Objection, Relation};
use crate::view::{ClusterView, MemberStage};

/// The result of asking one listed host.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HostAnswer {
    /// `host:port`, as it is listed.
    pub host: String,
    /// What it has said.
    pub reply: HostReply,
}

/// What a listed host has said.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum HostReply {
    /// No node with this join token has answered. The text names the host and the cause.
    Failed(String),
    /// A node has introduced itself.
    Node {
        /// Its advertised peer address.
        advertised: String,
        /// What it says about itself.
        introduction: Introduction,
    },
    /// A node of version 0.4 or older has answered. It knows no introductions.
    OlderNode {
        /// Its advertised peer address.
        advertised: String,
        /// Whether it has another cluster ID than the node that has asked.
        is_in_other_cluster: bool,
    },
}

impl HostAnswer {
    pub(super) fn introduction(&self) -> Option<&Introduction> {
        match &self.reply {
            HostReply::Node { introduction, .. } => Some(introduction),
            HostReply::Failed(_) | HostReply::OlderNode { .. } => None,
        }
    }

    fn advertised(&self) -> Result<&str, &str> {
        match &self.reply {
            HostReply::Failed(why) => Err(why),
            HostReply::Node { advertised, .. } | HostReply::OlderNode { advertised, .. } => {
                Ok(advertised)
            }
        }
    }

    /// This host as a rival, if it has other data than the node `me`.
    pub(super) fn rival_of(&self, me: &Introduction) -> Option<Rival> {
        let relation = match &self.reply {
            HostReply::Node { introduction, .. } if !introduction.cluster.is_none() => {
                me.relation_to(introduction)
            }
            HostReply::OlderNode {
                is_in_other_cluster: true,
                ..
            } => Relation::OtherCluster,
            _ => return None,
        };
        matches!(relation, Relation::Copy | Relation::OtherCluster).then(|| Rival {
            host: self.host.clone(),
            is_copy: relation == Relation::Copy,
        })
    }
}

/// A host that has the join token, and a database that is not this node's.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rival {
    /// Its `host:port`.
    pub host: String,
    /// Whether its data directory is a copy of this node's. Otherwise it is in another cluster.
    pub is_copy: bool,
}

impl fmt::Display for Rival {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_copy {
            write!(
                out,
                "{} runs on a copy of the same data directory",
                self.host
            )
        } else {
            write!(out, "{} is in another cluster", self.host)
        }
    }
}

/// Why a node that is a cluster by itself must not start.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StartRefusal {
    /// A listed host is a rival.
    Rival(Rival),
    /// The node has met a rival before, and these are the errors of hosts that may still be one.
    Unchecked(Vec<String>),
}

/// Whether a node that is a cluster by itself may start. It does not listen yet, so one of the
/// listed hosts cannot answer.
///
/// # Errors
/// Why it may not.
pub fn check_start(
    me: &Introduction,
    has_met_rival: bool,
    answers: &[HostAnswer],
) -> Result<(), StartRefusal> {
    if let Some(rival) = answers.iter().find_map(|answer| answer.rival_of(me)) {
        return Err(StartRefusal::Rival(rival));
    }
    let failed = answers
        .iter()
        .filter_map(|answer| answer.advertised().err());
    let failed = Vec::from_iter(failed.map(str::to_owned));
    if has_met_rival && failed.len() > 1 && !planted!(RivalForgotten) {
        return Err(StartRefusal::Unchecked(failed));
    }
    Ok(())
}

/// Why the listed hosts may not found a cluster now. Empty if they may.
pub(super) fn obstacles_to_founding(answers: &[HostAnswer], view: &ClusterView) -> Vec<String> {
    let is_known_by_gossip = |address: &str| {
        let mut alive = view.peers.values().filter(|peer| peer.alive);
        address == view.my_info.peer_addr || alive.any(|peer| peer.info.peer_addr == address)
    };
    let mut addresses = BTreeSet::new();
    let mut directories = BTreeSet::<NodeId>::new();
    let mut obstacles = Vec::new();
    for answer in answers {
        let host = &answer.host;
        let introduction = answer.introduction();
        let is_copy = introduction.is_some_and(|said| !directories.insert(said.node));
        let has_cluster = introduction.is_some_and(|said| !said.cluster.is_none());
        obstacles.extend(match answer.advertised() {
            Err(why) => Some(why.to_owned()),
            Ok(address) if !addresses.insert(address) => {
                Some(format!("two of them advertise {address}"))
            }
            Ok(_) if is_copy => Some(format!(
                "{host} runs on a copy of another host's data directory, and needs one of its own"
            )),
            Ok(address) if !is_known_by_gossip(address) => Some(format!(
                "{address} has not answered by UDP (check the firewalls, and that all hosts have \
                 an IP family in common)"
            )),
            Ok(_) if has_cluster => Some(format!("{host} is in a cluster already")),
            Ok(_) => None,
        });
    }
    obstacles
}

/// The first listed host that objects to a new cluster.
pub(super) fn objection(answers: &[HostAnswer]) -> Option<(&str, Objection)> {
    let mut answers = answers.iter();
    answers.find_map(|answer| Some((answer.host.as_str(), answer.introduction()?.objection?)))
}

/// A sentence for each cluster-wide option that two hosts were given with different values. A host
/// that was not given an option takes it from the others.
pub(super) fn differing_options(answers: &[HostAnswer]) -> Vec<String> {
    let introductions = answers.iter().filter_map(HostAnswer::introduction);
    let names = BTreeSet::from_iter(introductions.flat_map(|said| said.options.keys()));
    let difference = |name: &String| {
        let mut groups: Vec<(u64, Vec<&str>)> = Vec::new();
        for answer in answers {
            let given = answer
                .introduction()
                .and_then(|said| said.options.get(name));
            let Some(&digest) = given else { continue };
            match groups.iter_mut().find(|(value, _)| *value == digest) {
                Some((_, hosts)) => hosts.push(&answer.host),
                None => groups.push((digest, vec![&answer.host])),
            }
        }
        let groups = Vec::from_iter(groups.iter().map(|(_, hosts)| hosts.join(", ")));
        let sides = groups.join(" against ");
        (groups.len() > 1).then(|| format!("{name}: {sides}"))
    };
    names.into_iter().filter_map(difference).collect()
}

/// A sentence for each listed host that is no member.
///
/// A host that does not answer may be a member that is down, or whose name does not resolve. So
/// only rivals are reported while the other members suffice to account for such hosts.
pub(super) fn missing(
    answers: &[HostAnswer],
    view: &ClusterView,
    me: &Introduction,
) -> Vec<String> {
    let members = view.members.iter();
    let mut unmatched =
        Vec::from_iter(members.filter(|(_, member)| member.stage != MemberStage::Left));
    let mut matched = BTreeSet::new();
    let mut rivals = Vec::new();
    let mut missing = Vec::new();
    for answer in answers {
        if let Some(rival) = answer.rival_of(me) {
            rivals.push(rival.to_string());
            continue;
        }
        let is_member = |address: &str| {
            let mut members = unmatched.iter();
            members.any(|(_, member)| member.info.peer_addr == address)
        };
        match answer.advertised() {
            Ok(address) if is_member(address) => {
                unmatched.retain(|(_, member)| member.info.peer_addr != address);
                matched.insert(address);
            }
            Ok(address) if matched.contains(address) => {}
            Ok(_) => missing.push(format!("{} is not a member", answer.host)),
            Err(why) => missing.push(why.to_owned()),
        }
    }
    if missing.len() <= unmatched.len() {
        missing.clear();
    }
    [rivals, missing].concat()
}

#[cfg(test)]
mod tests {
    use mds_types::{ClusterId, IncarnationId, MemberInfo};

    use super::*;
    use crate::view::MemberView;

    #[test]
    fn a_member_that_is_not_listed_excuses_a_silent_host_and_no_rival() {
        let mut view = ClusterView::unborn(NodeId(1), MemberInfo::default(), 1);
        view.cluster = ClusterId(7);
        let member = MemberView {
            incarnation: IncarnationId(1),
            boot: 1,
            boot_nonce: 1,
            info: MemberInfo::default(),
            stage: MemberStage::Active,
        };
        view.members.insert(view.me, member);
        let me = Introduction::default().with_view(&view);
        let with_reply = |reply| {
            let host = "db3".to_owned();
            missing(&[HostAnswer { host, reply }], &view, &me)
        };
        assert!(with_reply(HostReply::Failed("no answer".to_owned())).is_empty());
        let rival = HostReply::Node {
            advertised: "db3".to_owned(),
            introduction: Introduction {
                cluster: ClusterId(8),
                ..Introduction::default()
            },
        };
        assert_eq!(with_reply(rival), ["db3 is in another cluster"]);
    }
}
