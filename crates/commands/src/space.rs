//! Which commands are refused while the disks are below their reserve, or a database is above its
//! size cap: those that Redis refuses at its `maxmemory`.

/// The error of a command that is refused for lack of disk space.
pub const OUT_OF_SPACE: &str = "OOM command not allowed when free disk space is below the reserve: \
    delete data or enlarge the disks";

/// The error of a command that is refused because its database is above its size cap.
pub const OVER_CAP: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// Why commands may not add data.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Shortage {
    /// The disks are below their reserve.
    #[default]
    Disk,
    /// The database is above its size cap.
    Cap,
}

impl Shortage {
    /// The error of such a command.
    pub fn error(self) -> &'static str {
        match self {
            Shortage::Disk => OUT_OF_SPACE,
            Shortage::Cap => OVER_CAP,
        }
    }
}

/// Whether commands may add data.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Growth {
    /// They may.
    #[default]
    Allowed,
    /// They are refused with the error of their [`Shortage`].
    Refused,
    /// They are refused until another write has run. Redis does not stop a script halfway.
    RefusedUntilWrite,
}
