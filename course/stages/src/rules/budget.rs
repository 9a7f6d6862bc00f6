//! Limits on messages, bytes and disks. They rule out designs that copy everything everywhere.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use super::{Kind, Violation};
use crate::sim::Run;
use crate::sim::trace::{Sent, kind_of};

pub(super) fn check_messages(run: &Run, budget: usize) -> Result<(), Violation> {
    let messages = run.trace.messages().count();
    let requests = run.history.len();
    if messages <= budget * requests {
        return Ok(());
    }
    let sentence = format!(
        "the nodes sent {:.1} messages per request, and the budget is {budget} \
         ({requests} requests; {}).",
        round_up(messages as f64 / requests as f64),
        breakdown(run.trace.messages(), |_| 1)
    );
    Err(Violation::new(Kind::OverBudget, sentence))
}

pub(super) fn check_rate(run: &Run, budget: usize) -> Result<(), Violation> {
    let nodes = run.disk_bytes.len();
    let rate = run.trace.messages().count() as f64 / nodes as f64 / run.end.as_secs_f64();
    if rate <= budget as f64 {
        return Ok(());
    }
    let sentence = format!(
        "the average node sent {:.1} messages per second, and the budget is {budget} \
         ({nodes} nodes, {:.1?}; {}).",
        round_up(rate),
        run.end,
        breakdown(run.trace.messages(), |_| 1)
    );
    Err(Violation::new(Kind::OverBudget, sentence))
}

pub(super) fn check_bytes(
    run: &Run,
    period: Range<Duration>,
    budget: usize,
) -> Result<(), Violation> {
    let messages = || {
        run.trace
            .messages()
            .filter(|sent| period.contains(&sent.at))
    };
    let bytes: usize = messages().map(|sent| sent.bytes).sum();
    if bytes <= budget {
        return Ok(());
    }
    let sentence = format!(
        "the nodes sent {bytes} bytes between {:?} and {:?}, and the budget is {budget} ({}).",
        period.start,
        period.end,
        breakdown(messages(), |sent| sent.bytes)
    );
    Err(Violation::new(Kind::OverBudget, sentence))
}

pub(super) fn check_sizes(
    run: &Run,
    period: Range<Duration>,
    budget: usize,
) -> Result<(), Violation> {
    let is_too_large = |sent: &&Sent| period.contains(&sent.at) && sent.bytes > budget;
    let Some(sent) = run.trace.messages().find(is_too_large) else {
        return Ok(());
    };
    let sentence = format!(
        "node {} sent the message {} with {} bytes, and between {:?} and {:?} the budget is \
         {budget} for each message.",
        sent.from,
        kind_of(&*sent.message),
        sent.bytes,
        period.start,
        period.end
    );
    Err(Violation::new(Kind::OverBudget, sentence))
}

pub(super) fn check_disks(run: &Run, ratio: usize) -> Result<(), Violation> {
    let disks = &run.disk_bytes;
    let fullest = disks.iter().copied().max().unwrap_or_default();
    let emptiest = disks.iter().copied().min().unwrap_or_default();
    if emptiest > 0 && fullest <= ratio * emptiest {
        return Ok(());
    }
    let sentence = format!(
        "the disks hold {disks:?} bytes, but each must hold data, and none more than {ratio} \
         times as much as another."
    );
    Err(Violation::new(Kind::Unbalanced, sentence))
}

/// Rounds up to a tenth, so that a cost above its budget is never shown as equal to it.
fn round_up(cost: f64) -> f64 {
    (cost * 10.0).ceil() / 10.0
}

/// The cost of each kind of message, the highest first.
fn breakdown<'a>(messages: impl Iterator<Item = &'a Sent>, cost: fn(&Sent) -> usize) -> String {
    let mut totals: BTreeMap<String, usize> = BTreeMap::new();
    for sent in messages {
        *totals.entry(kind_of(&*sent.message)).or_default() += cost(sent);
    }
    let mut totals = Vec::from_iter(totals);
    totals.sort_by_key(|(_, total)| Reverse(*total));
    let parts = totals
        .iter()
        .map(|(kind, total)| format!("{kind}: {total}"));
    parts.collect::<Vec<_>>().join(", ")
}
