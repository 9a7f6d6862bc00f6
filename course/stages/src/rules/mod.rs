//! The rules by which a run is judged. Each explains its violation in one sentence.

mod availability;
mod budget;
pub(crate) mod determinism;
pub(crate) mod freshness;
mod leadership;
pub(crate) mod linearizability;
mod log;
mod membership;
mod termination;

use std::time::Duration;

use crate::request::{Request, Response};
use crate::sim::Run;
use crate::sim::history::{Operation, by_key};
use crate::sim::plan::Plan;

pub(crate) use termination::check as check_termination;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Rule {
    /// Each key behaves like a single copy.
    Linearizable,
    /// A request succeeds if its node reaches so many nodes, including itself.
    Available { reachable: usize },
    /// The final reads miss no acknowledged write.
    NoLostWrites,
    /// The final reads return no value that an acknowledged write has replaced.
    NoObsoleteSiblings,
    /// The average over a run, at most.
    MessagesPerRequest(usize),
    /// The bytes that nodes send in a period of the run, at most.
    BytesBetween {
        from: Duration,
        until: Duration,
        bytes: usize,
    },
    /// The bytes of each message in a period of the run, at most.
    LargestMessage {
        from: Duration,
        until: Duration,
        bytes: usize,
    },
    /// The fullest disk has at most so many times the bytes of the emptiest.
    DiskRatio(usize),
    /// The average over a run and its nodes, at most.
    MessagesPerSecond(usize),
    /// Each node learns in time who is alive, and gives up on no running node.
    Membership,
    /// No term has two leaders.
    OneLeaderPerTerm,
    /// A minority elects nobody, and a majority soon agrees on a leader and keeps it.
    StableLeader,
    /// A request succeeds if its node reaches a majority, which has had time for an election.
    AvailableAfterElection,
    /// All nodes apply the same entries in the same order.
    OneLog,
    /// In a calm period, each node of the majority applies each acknowledged write.
    Replicated,
}

/// The kind of a violation. Shrinking keeps it.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Kind {
    Panic,
    Exception,
    InvalidEffect,
    Broken,
    NotDeterministic,
    Endless,
    WrongResponse,
    NotLinearizable,
    Unavailable,
    LostWrite,
    ObsoleteSibling,
    OverBudget,
    Unbalanced,
    OutdatedView,
    FalseReport,
    TwoLeaders,
    MinorityLeader,
    NoStableLeader,
    DivergentLogs,
    SkippedEntry,
    NotReplicated,
}

impl Kind {
    pub(crate) fn title(self) -> &'static str {
        match self {
            Kind::Panic => "Panic",
            Kind::Exception => "Exception",
            Kind::InvalidEffect => "Invalid effect",
            Kind::Broken => "Protocol error",
            Kind::NotDeterministic => "Not deterministic",
            Kind::Endless => "Endless loop",
            Kind::WrongResponse => "Wrong kind of response",
            Kind::NotLinearizable => "Not linearizable",
            Kind::Unavailable => "Unavailable",
            Kind::LostWrite => "Lost write",
            Kind::ObsoleteSibling => "Obsolete sibling",
            Kind::OverBudget => "Over budget",
            Kind::Unbalanced => "Unbalanced",
            Kind::OutdatedView => "Outdated view",
            Kind::FalseReport => "False report",
            Kind::TwoLeaders => "Two leaders",
            Kind::MinorityLeader => "Leader without a majority",
            Kind::NoStableLeader => "No stable leader",
            Kind::DivergentLogs => "Divergent logs",
            Kind::SkippedEntry => "Skipped entry",
            Kind::NotReplicated => "Not replicated",
        }
    }

    /// Whether a shorter run explains it. Totals need the whole run, and a program that is broken
    /// or not deterministic cannot repeat one.
    pub(crate) fn is_shrinkable(self) -> bool {
        !matches!(
            self,
            Kind::OverBudget | Kind::Unbalanced | Kind::Broken | Kind::NotDeterministic
        )
    }
}

#[derive(Debug)]
pub(crate) struct Violation {
    pub(crate) kind: Kind,
    pub(crate) sentence: String,
    /// The place in the history of the operation that breaks the rule.
    pub(crate) culprit: Option<usize>,
    /// The place of the operation that the culprit contradicts.
    pub(crate) witness: Option<usize>,
    /// When a rule about reports was broken. What follows does not matter.
    pub(crate) at: Option<Duration>,
    /// The places in the trace of the reports that the sentence is about.
    pub(crate) reports: Vec<usize>,
}

impl Violation {
    fn new(kind: Kind, sentence: String) -> Violation {
        Violation {
            kind,
            sentence,
            culprit: None,
            witness: None,
            at: None,
            reports: Vec::new(),
        }
    }

    fn shown_by(mut self, reports: impl IntoIterator<Item = usize>, at: Duration) -> Violation {
        self.reports.extend(reports);
        self.at = Some(at);
        self
    }

    fn by(mut self, culprit: usize) -> Violation {
        self.culprit = Some(culprit);
        self
    }

    fn against(mut self, witness: usize) -> Violation {
        self.witness = Some(witness);
        self
    }
}

/// Checks that the run has ended properly, and then the rules in their order.
pub(crate) fn check(rules: &[Rule], plan: &Plan, run: &Run) -> Result<(), Violation> {
    termination::check(run)?;
    check_responses(&run.history)?;
    let history = &run.history;
    let available = |reachable, grace| {
        availability::check(plan.nodes, &run.trace.acts(), history, reachable, grace)
    };
    rules.iter().try_for_each(|rule| match *rule {
        Rule::Linearizable => by_key(history)
            .values()
            .try_for_each(|places| linearizability::check(history, places)),
        Rule::Available { reachable } => available(reachable, availability::GRACE),
        Rule::AvailableAfterElection => {
            available(plan.nodes as usize / 2 + 1, leadership::ELECTION_TIME)
        }
        Rule::Membership => membership::check(plan.nodes, run),
        Rule::OneLeaderPerTerm => leadership::check_one_per_term(run),
        Rule::StableLeader => leadership::check_stable(plan.nodes, run),
        Rule::OneLog => log::check_agreement(run),
        Rule::Replicated => log::check_replicated(plan.nodes, run),
        Rule::MessagesPerSecond(budget) => budget::check_rate(run, budget),
        Rule::NoLostWrites => freshness::check_no_lost_writes(history),
        Rule::NoObsoleteSiblings => freshness::check_no_obsolete_siblings(history),
        Rule::MessagesPerRequest(budget) => budget::check_messages(run, budget),
        Rule::BytesBetween { from, until, bytes } => budget::check_bytes(run, from..until, bytes),
        Rule::LargestMessage { from, until, bytes } => budget::check_sizes(run, from..until, bytes),
        Rule::DiskRatio(ratio) => budget::check_disks(run, ratio),
    })
}

/// Checks that each response fits its request, which the other rules take for granted.
pub(crate) fn check_responses(history: &[Operation]) -> Result<(), Violation> {
    for (place, operation) in history.iter().enumerate() {
        let fits = match &operation.response {
            None | Some(Response::Failed) => true,
            Some(Response::Value(_) | Response::Siblings { .. }) => operation.written().is_none(),
            Some(Response::Written) => operation.written().is_some(),
            Some(Response::Mismatch(_)) => {
                matches!(operation.request, Request::CompareAndSet { .. })
            }
        };
        if let (false, Some(response)) = (fits, &operation.response) {
            let sentence = format!("{operation} cannot be answered with {response:?}.");
            return Err(Violation::new(Kind::WrongResponse, sentence).by(place));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
