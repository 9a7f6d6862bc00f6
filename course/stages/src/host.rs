//! For programs that judge code in another language. A student's crate needs none of this.
//!
//! A host implements [`Node`] by passing each call on to that code. WebAssembly cannot catch a
//! panic, so a host checks what [`Context`] would panic at, and calls [`Hosted::fail`] instead.

pub use mds_viewer::PageFiles;

pub use crate::cli::{Setup, Subject, check_subject, help_of_check, print};
pub use crate::judge::{Progress, Seeds};
pub use crate::report::verdict::Verdict;
pub use crate::sim::call::{EFFECTS_MAX, Trouble};
pub use crate::size::size_of as bytes_of;
use crate::{Context, Node, NodeId, RequestId};

/// What a host needs of a [`Context`] beyond a student's calls.
pub trait Hosted {
    /// Whether this is the first call of a run.
    fn begins_run(&self) -> bool;
    /// Whether a message can be sent to this node.
    fn exists(&self, node: NodeId) -> bool;
    /// Ends the run after this call. Of the call's effects, only its notes are kept.
    fn fail(&mut self, trouble: Trouble);
}

impl<N: Node> Hosted for Context<'_, N> {
    fn begins_run(&self) -> bool {
        self.call.is_first
    }

    fn exists(&self, node: NodeId) -> bool {
        self.call.exists(node)
    }

    fn fail(&mut self, trouble: Trouble) {
        self.call.trouble = Some(trouble);
    }
}

/// The number that identifies a request in its run.
pub fn number_of(id: RequestId) -> u32 {
    id.0
}
