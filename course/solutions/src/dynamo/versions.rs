//! What a way of resolving conflicts has to provide.

use std::fmt::Debug;
use std::hash::Hash;
use std::time::Duration;

use mds_stages::{NodeId, RequestId, Response, Value, VersionVector};

/// A client's write, as its coordinator sees it.
pub(crate) struct Write {
    pub(super) id: RequestId,
    pub(super) coordinator: NodeId,
    pub(super) now: Duration,
    pub(super) value: Value,
    pub(super) context: VersionVector,
}

/// What a node holds for one key. The default is a key that was never written.
pub(crate) trait Versions: Clone + Default + PartialEq + Hash + Debug + 'static {
    /// Whether the coordinator must store the result of [`Versions::write`] before it sends it.
    const COORDINATOR_STORES_FIRST: bool;

    /// Applies a write to the coordinator's own copy.
    fn write(self, write: Write) -> Self;

    /// Combines two copies. It is commutative, associative and idempotent.
    fn merge(self, other: Self) -> Self;

    fn into_response(self) -> Response;
}
