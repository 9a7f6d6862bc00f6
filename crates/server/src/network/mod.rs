//! This machine's place in the network: its addresses, and the names that lead to them.

pub(crate) mod interfaces;
pub(crate) mod names;
pub(crate) mod wildcards;
