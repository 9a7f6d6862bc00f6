//! `OBJECT` and `MEMORY USAGE`: one read of the key's record answers them.

use mds_commands::{Args, Property};

use super::{Call, Planned, Then, read};

pub(super) fn object(call: &mut Call<'_>) -> Planned {
    let then = match Property::parse(call)? {
        Some(Property::Frequency) => {
            Then::Frequency(crate::stats::activity::frequency(call, call.arg(2)))
        }
        Some(property) => Then::Property(property),
        None => return call.other_subcommand(),
    };
    read(call.command.share(2), then)
}
