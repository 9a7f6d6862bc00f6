//! The data types. Each module has a type's encoding in records, the functions of its commands, and
//! below these their rows of the command table.

pub(crate) mod expire;
pub(crate) mod geo;
pub(crate) mod hash;
pub(crate) mod json;
pub(crate) mod keys;
pub(crate) mod list;
mod overlap;
pub(crate) mod set;
pub(crate) mod sort;
pub(crate) mod stream;
pub(crate) mod string;
pub(crate) mod zset;
