//! Names that file systems, file servers and desktops add to directories by themselves.

const NAMES: [&str; 10] = [
    "lost+found",
    "@eaDir",
    "#recycle",
    "#snapshot",
    ".snapshot",
    ".zfs",
    ".stfolder",
    ".DS_Store",
    "Thumbs.db",
    "desktop.ini",
];

/// Deleted files that are still open, and the resource forks of macOS.
const PREFIXES: [&str; 4] = [".nfs", ".fuse_hidden", ".smbdelete", "._"];

/// Whether a directory with this name in it still counts as empty.
pub(super) fn is_system_file(name: &str) -> bool {
    NAMES.contains(&name) || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}
