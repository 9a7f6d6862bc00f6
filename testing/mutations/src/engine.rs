//! The planted bugs of the default engine, and of the store's use of it.
//!
//! The simulator has no real files, so it meets none of them. The test `power_loss` of
//! `mds-storage` searches for each.

use mds_types::mutation;

/// Declares the enum and the list of its variants.
macro_rules! engine_bugs {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A planted bug of the engine.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum EngineBug {
            $($(#[$doc])* $name,)*
        }

        impl EngineBug {
            /// All of them.
            pub const ALL: &[EngineBug] = &[$(EngineBug::$name),*];

            /// What `planted!` calls this bug.
            pub fn name(self) -> &'static str {
                match self {
                    $(EngineBug::$name => stringify!($name),)*
                }
            }
        }
    };
}

engine_bugs! {
    /// The engine's directory is not synced after its creation.
    CreationNotSynced,
    /// The content of a blob file is not synced.
    BlobFileNotSynced,
    /// The directory of the blob files is not synced.
    BlobNameNotSynced,
    /// The new list of files is not synced.
    FileListNotSynced,
    /// The new list of files becomes current before its name is durable.
    FileListNameNotSynced,
    /// The directory is not synced after the new list has become current.
    CommitNotSynced,
    /// The file that names the current list is overwritten, not replaced.
    CurrentOverwritten,
    /// The old list of files is deleted before the new one is current.
    OldFileListDeletedEarly,
    /// A step of compaction deletes its inputs before its commit.
    InputsDeletedEarly,
    /// A merge drops a removal although an older run has its key.
    RemovalDroppedEarly,
    /// Relocated values hide a flush that was committed meanwhile.
    RelocationHidesFlush,
    /// A start keeps the files that an unfinished step has left.
    UnlistedFilesKept,
    /// A flush deletes its segment of the WAL while the manifest still names it.
    ManifestReplacedLate,
}

/// Switches one bug on, for this thread, or all off.
pub fn switch(bug: Option<EngineBug>) {
    mutation::switch(bug.map(EngineBug::name));
}
