//! Which commands are refused while the disks are below their reserve: those that Redis refuses at
//! its `maxmemory`.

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
