//! Which commands are refused while the disks are below their reserve: those that Redis refuses at
//! its `maxmemory`.

use bytes::Bytes;
use mds_protocol::strings::StringCommand;

use super::{Handler, lookup};

/// The error of a command that is refused for lack of disk space.
pub const OUT_OF_SPACE: &str = "OOM command not allowed when free disk space is below the reserve: \
    delete data or enlarge the disks";

/// Whether commands may add data.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Growth {
    /// They may.
    #[default]
    Allowed,
    /// They are refused with [`OUT_OF_SPACE`].
    Refused,
    /// They are refused until another write has run. Redis does not stop a script halfway.
    RefusedUntilWrite,
}

/// Whether a command is one that may add data. Scripts are judged by their own flags.
pub fn adds_data(words: &[Bytes]) -> bool {
    lookup(words).is_some_and(|row| match row.handler {
        Handler::Single => {
            StringCommand::parse(words).is_some_and(|it| it.is_ok_and(|it| it.adds_data()))
        }
        _ => row.adds_data(words),
    })
}
