//! Why a transfer stops.

use std::fmt::Display;
use std::io;

use mds_commands::rdb;

/// Why a transfer stops, by what the user can do about it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// The input is truncated, damaged or of an unknown format.
    #[error("{0}")]
    Input(String),
    /// It would stop again for the same reason.
    #[error("{0}")]
    Refused(String),
    /// A file is in an archive of its bucket, and cannot be read until it is brought back.
    #[error("{0}")]
    Archived(String),
    /// Another cluster is backing up to the location.
    #[error("{0}")]
    Occupied(String),
    /// A node, a source or a disk has failed. Another run may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// Another program has finished, aborted or restarted the import.
    #[error("the import was finished, aborted or restarted by another command")]
    Ended,
}

/// The result of this crate's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Appends a text to its message.
    #[must_use]
    pub fn followed_by(mut self, text: &str) -> Error {
        if let Error::Input(why) | Error::Refused(why) | Error::Unavailable(why) = &mut self {
            why.push_str(text);
        }
        self
    }

    /// Says where in the input the fault is. Other errors stay as they are.
    #[must_use]
    pub fn at(self, place: impl Display) -> Error {
        match self {
            Error::Input(why) => Error::Input(format!("{place}: {why}")),
            other => other,
        }
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        error
            .downcast()
            .unwrap_or_else(|error| Error::Unavailable(error.to_string()))
    }
}

impl From<rdb::Error> for Error {
    fn from(error: rdb::Error) -> Error {
        match error {
            rdb::Error::Io(error) => error.into(),
            error => Error::Input(error.to_string()),
        }
    }
}

/// Fails with [`Error::Input`].
pub fn bad_input<T>(why: impl Into<String>) -> Result<T> {
    Err(Error::Input(why.into()))
}

/// Fails with [`Error::Refused`].
pub fn refuse<T>(why: impl Into<String>) -> Result<T> {
    Err(Error::Refused(why.into()))
}

/// A key or a word in a message: escaped, and shortened if it is long.
pub fn shown(bytes: &[u8]) -> String {
    const BYTES_MAX: usize = 100;
    let start = &bytes[..bytes.len().min(BYTES_MAX)];
    let more = if bytes.len() > BYTES_MAX { "..." } else { "" };
    match str::from_utf8(start) {
        Ok(text) => format!("`{}{more}`", text.escape_debug()),
        Err(_) => format!("`{}{more}`", start.escape_ascii()),
    }
}
