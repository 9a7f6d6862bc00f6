//! The requests of the clients of a play.

use bytes::Bytes;

/// What a client wants.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Wish {
    /// To read.
    Get,
    /// To write this.
    Put(Bytes),
    /// To delete.
    Delete,
    /// To count: put to a vote.
    Incr,
    /// To write this if there is nothing: put to a vote.
    Add(Bytes),
    /// To write in a transaction that fails if another key has changed: `WATCH`, `MULTI`, `EXEC`.
    Exec {
        /// What is written.
        value: Bytes,
        /// The key that must be as the last read through the same node found it.
        watched: Bytes,
    },
    /// To take a lock that expires, and get a fencing token.
    Lease {
        /// The name of the holder.
        value: Bytes,
        /// The duration of the lease.
        ms: u32,
    },
    /// To write unless the key has been written with a higher fencing token.
    Fenced {
        /// What is written.
        value: Bytes,
        /// The client's token.
        token: u32,
    },
}

impl Wish {
    /// As it is written in an address.
    pub fn name(&self) -> &'static str {
        match self {
            Wish::Get => "get",
            Wish::Put(_) => "put",
            Wish::Delete => "delete",
            Wish::Incr => "incr",
            Wish::Add(_) => "add",
            Wish::Exec { .. } => "exec",
            Wish::Lease { .. } => "lease",
            Wish::Fenced { .. } => "fenced",
        }
    }

    /// What it wants written.
    pub fn value(&self) -> Option<&Bytes> {
        match self {
            Wish::Put(value)
            | Wish::Add(value)
            | Wish::Exec { value, .. }
            | Wish::Lease { value, .. }
            | Wish::Fenced { value, .. } => Some(value),
            Wish::Get | Wish::Delete | Wish::Incr => None,
        }
    }

    /// The watched key, the duration or the token. Only the wishes that use two keys have one.
    pub(crate) fn condition(&self) -> Option<String> {
        match self {
            Wish::Exec { watched, .. } => Some(super::event::text(watched)),
            Wish::Lease { ms: number, .. } | Wish::Fenced { token: number, .. } => {
                Some(number.to_string())
            }
            _ => None,
        }
    }
}
