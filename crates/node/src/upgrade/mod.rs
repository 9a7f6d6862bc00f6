//! What only the upgrade of a database to the [sequencer](crate::sequencer) needs.
//!
//! Below feature level 10, plain writes and Paxos rounds write a database. A cluster is at such a
//! level while it has nodes of an older release.
//!
//! - [`acks`] keeps that release's promise in the meantime: a command on a database has a known
//!   outcome although its proposer fails.
//! - [`first_batch`] takes a database over from those writes.
//!
//! Both are plain values. The RESP front-end has one more rule of this kind, `Access::Handover`.

pub(crate) mod acks;
pub(crate) mod first_batch;
