//! Which commands are refused while the disks are below their reserve: those that Redis refuses at
//! its `maxmemory`.

use bytes::Bytes;
use mds_protocol::strings::{MultiKeyCommand, StringCommand};

use super::table::{Spec, find};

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
    if let Some(spec) = words.first().and_then(|name| find(name)) {
        return spec.adds_data(words);
    }
    match StringCommand::parse(words) {
        Some(command) => command.is_ok_and(|command| command.adds_data()),
        None => matches!(MultiKeyCommand::parse(words), Some(Ok(it)) if it.target().is_some()),
    }
}

impl Spec {
    /// Whether it may add data with these words.
    pub(crate) fn adds_data(&self, words: &[Bytes]) -> bool {
        let creates = |word: &Bytes| word.to_ascii_uppercase().starts_with(b"CREATE");
        self.flags.contains(&"denyoom")
            && self.writes_with(words)
            && (self.name != "XGROUP" || words.get(1).is_some_and(creates))
    }
}
