//! Shortages: what the system refuses today and gives tomorrow.
//!
//! A disk without room and a process without a free file descriptor have one thing in common:
//! nothing is broken. Whoever meets a shortage leaves everything as it was and tries again later;
//! whoever took it for a broken disk would stop a healthy node until somebody starts it again.

use std::{fmt, io};

use crate::is_media_error;

/// What there was too little of.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Shortage {
    /// Room on the disk, or of this user's share of it.
    Room,
    /// Files that may be open at a time, in this process or in the whole system.
    OpenFiles,
    /// Memory.
    Memory,
    /// Threads, or time: the operation was interrupted.
    Attention,
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Shortage::Room => "the disk is full",
            Shortage::OpenFiles => "the limit on open files is reached",
            Shortage::Memory => "the system is out of memory",
            Shortage::Attention => "the system cannot start another thread",
        })
    }
}

/// An error in our own words that is still known for the shortage that it is.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
struct Told {
    shortage: Shortage,
    text: String,
}

impl Shortage {
    /// The shortage that an error tells of; none if something is broken, or asked for wrongly.
    pub fn of(error: &io::Error) -> Option<Shortage> {
        let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
        if let Some(Told { shortage, .. }) = inner {
            return Some(*shortage);
        }
        match (error.kind(), error.raw_os_error()) {
            (io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded, _) => Some(Shortage::Room),
            (_, Some(libc::EMFILE | libc::ENFILE)) => Some(Shortage::OpenFiles),
            (_, None) if begins_like(error, [libc::EMFILE, libc::ENFILE]) => {
                Some(Shortage::OpenFiles)
            }
            (io::ErrorKind::OutOfMemory, _) => Some(Shortage::Memory),
            (io::ErrorKind::Interrupted | io::ErrorKind::WouldBlock, _) => {
                Some(Shortage::Attention)
            }
            _ => None,
        }
    }

    /// The same shortage, told in other words.
    pub fn told(self, text: impl Into<String>) -> io::Error {
        let kind = match self {
            Shortage::Room => io::ErrorKind::StorageFull,
            Shortage::Memory => io::ErrorKind::OutOfMemory,
            Shortage::OpenFiles | Shortage::Attention => io::ErrorKind::Other,
        };
        let text = text.into();
        io::Error::new(
            kind,
            Told {
                shortage: self,
                text,
            },
        )
    }
}

/// Whether an error has the text of one of these numbers. The crate `tempfile`, which the engine
/// uses, appends a path to an error and drops its number.
fn begins_like(error: &io::Error, numbers: [i32; 2]) -> bool {
    let text = error.to_string();
    let mut own = numbers.into_iter().map(io::Error::from_raw_os_error);
    own.any(|it| text.starts_with(&it.to_string()))
}

/// Puts a text around an error, of which everything else that callers look at stays.
pub(crate) fn retold(error: &io::Error, text: String) -> io::Error {
    match Shortage::of(error) {
        Some(shortage) => shortage.told(text),
        // The error number is lost, so the kind has to tell.
        None if is_media_error(error) => io::Error::new(io::ErrorKind::InvalidData, text),
        None => io::Error::new(error.kind(), text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_is_told_from_what_is_broken_in_whatever_words() {
        let cases = [
            (libc::ENOSPC, Some(Shortage::Room)),
            (libc::EDQUOT, Some(Shortage::Room)),
            (libc::EMFILE, Some(Shortage::OpenFiles)),
            (libc::ENFILE, Some(Shortage::OpenFiles)),
            (libc::ENOMEM, Some(Shortage::Memory)),
            (libc::EAGAIN, Some(Shortage::Attention)),
            (libc::EINTR, Some(Shortage::Attention)),
            (libc::EIO, None),
            (libc::EROFS, None),
            (libc::ENOENT, None),
        ];
        for (number, expected) in cases {
            let error = io::Error::from_raw_os_error(number);
            assert_eq!(Shortage::of(&error), expected, "{error}");
            let with_path = io::Error::new(error.kind(), format!("{error} at path \"a\""));
            assert_eq!(Shortage::of(&with_path), expected, "{with_path}");
            let named = retold(&error, format!("log/1: {error}"));
            assert_eq!(Shortage::of(&named), expected, "{named}");
            assert!(named.to_string().starts_with("log/1: "));
            let again = retold(&named, format!("once more: {named}"));
            assert_eq!(Shortage::of(&again), expected, "{again}");
        }
        let absent = io::Error::from_raw_os_error(libc::ENOENT);
        assert_eq!(
            retold(&absent, "gone".to_owned()).kind(),
            io::ErrorKind::NotFound
        );
    }
}
