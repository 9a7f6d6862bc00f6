//! A ring change that this node would begin by itself, and that waits for its plan.
//!
//! The control plane knows no sizes. So it shows the change in its view, and the shell approves it
//! if it can work.
//!
//! **Invariants**
//!
//! 1. An approval admits only the change that it names, and only once.
//! 2. A change that is no longer wanted is forgotten, with its approval.

use mds_raft::state::RingChange;

/// A change is forgotten if it has not been wanted for so long, nanoseconds.
const WANTED_NS: u64 = 3_000_000_000;

struct Due {
    change: RingChange,
    wanted_ns: u64,
    is_approved: bool,
}

/// The latest such change.
#[derive(Default)]
pub(crate) struct DueChange(Option<Due>);

impl DueChange {
    /// Whether this change may begin now. If not, it waits for an approval.
    pub(super) fn admits(&mut self, change: &RingChange, now_ns: u64) -> bool {
        let earlier = self.0.take();
        let is_admitted = earlier.is_some_and(|due| due.is_approved && due.change == *change);
        self.0 = (!is_admitted).then(|| Due {
            change: change.clone(),
            wanted_ns: now_ns,
            is_approved: false,
        });
        is_admitted
    }

    pub(crate) fn approve(&mut self, change: &RingChange) {
        if let Some(due) = &mut self.0 {
            due.is_approved |= due.change == *change;
        }
    }

    pub(crate) fn is_approved(&self) -> bool {
        self.0.as_ref().is_some_and(|due| due.is_approved)
    }

    pub(crate) fn unapproved(&self) -> Option<&RingChange> {
        let due = self.0.as_ref().filter(|due| !due.is_approved)?;
        Some(&due.change)
    }

    pub(crate) fn expire(&mut self, now_ns: u64) {
        self.0.take_if(|due| now_ns >= due.wanted_ns + WANTED_NS);
    }
}
