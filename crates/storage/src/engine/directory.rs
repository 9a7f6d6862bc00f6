//! Making names durable, for engines that open their files themselves: what is in a file is synced
//! with it, that the file is there only with its directory.

use std::fs;
use std::io;
use std::path::Path;

/// Makes the names in a directory durable.
pub(super) fn sync_directory(path: &Path) -> io::Result<()> {
    fs::File::open(path)?.sync_all()
}

/// Makes a directory's own name durable in its parent.
pub(super) fn sync_parent(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => sync_directory(Path::new(".")),
        Some(parent) => sync_directory(parent),
        None => Ok(()),
    }
}

/// The paths in a directory. One that does not exist has none.
pub(super) fn entries(directory: &Path) -> io::Result<Vec<std::path::PathBuf>> {
    match std::fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.path())).collect(),
    }
}

/// Moves another program's file or directory into `directory`, under a name that no engine uses.
pub(super) fn set_aside(stray: &Path, directory: &Path) -> io::Result<()> {
    let name = stray.file_name().unwrap_or_default().to_string_lossy();
    // The precision keeps the name within the limit of file systems.
    let numbered = |number: u64| directory.join(format!("{name:.50}.{number}.stray"));
    let mut number = 1;
    while fs::symlink_metadata(numbered(number)).is_ok() {
        number += 1;
    }
    let target = numbered(number);
    tracing::warn!(from = ?stray, to = ?target, "moving an unknown file out of the engine's way");
    fs::rename(stray, target)
}
