//! Parses the faults of a scenario, such as `acts=2000.kill.3,4000.start.3`.

use std::time::Duration;

use crate::node::NodeId;
use crate::sim::plan::Act;
use crate::sim::topology::Topology;

const CLOCK_ERROR_MAX_MS: i64 = 600_000;

/// Returns the acts in the order of their times.
pub(super) fn parse(text: &str, nodes: u32) -> Result<Vec<(Duration, Act)>, String> {
    let list = text.trim_start_matches('(').trim_end_matches(')');
    let mut acts = Vec::new();
    for item in list.split_terminator(',') {
        acts.push(parse_act(item).ok_or(format!(
            "`{item}` is no act: expected whole milliseconds, a dot, and one of kill.NODE, \
             start.NODE, cut.NODE.NODE, mend.NODE.NODE, clock.NODE.MS and join"
        ))?);
    }
    acts.sort_by_key(|(at, _)| *at);
    let mut topology = Topology::new(nodes);
    for (at, act) in &acts {
        let exists = |node: &NodeId| topology.members.contains(node);
        let is_possible = match act {
            Act::Kill(node) | Act::Start(node) | Act::Clock { node, .. } => exists(node),
            Act::Cut(one, other) | Act::Mend(one, other) => {
                exists(one) && exists(other) && one != other
            }
            _ => true,
        };
        if !is_possible {
            return Err(format!(
                "at {at:?} {act}, but there is no such node or link"
            ));
        }
        topology.apply(act);
    }
    Ok(acts)
}

fn parse_act(text: &str) -> Option<(Duration, Act)> {
    let words: Vec<&str> = text.split('.').collect();
    let (millis, words) = words.split_first()?;
    let act = match words {
        ["kill", node] => Act::Kill(node.parse().ok()?),
        ["start", node] => Act::Start(node.parse().ok()?),
        ["cut", one, other] => Act::Cut(one.parse().ok()?, other.parse().ok()?),
        ["mend", one, other] => Act::Mend(one.parse().ok()?, other.parse().ok()?),
        ["clock", node, ahead_ms] => {
            let is_plausible = |ms: &i64| (-CLOCK_ERROR_MAX_MS..=CLOCK_ERROR_MAX_MS).contains(ms);
            Act::Clock {
                node: node.parse().ok()?,
                ahead_ms: ahead_ms.parse().ok().filter(is_plausible)?,
            }
        }
        ["join"] => Act::Join,
        _ => return None,
    };
    Some((Duration::from_millis(millis.parse().ok()?), act))
}
