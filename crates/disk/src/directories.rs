//! Directories that survive a power failure. A new name is durable only once the directory that
//! holds it is synced, so the files in a directory are no safer than the path to it.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use crate::atomic_file::sync_parent;

/// The mode of a directory whose access only the umask restricts.
pub const USUAL: u32 = 0o777;

/// The mode of a directory that only its owner can enter.
pub const PRIVATE: u32 = 0o700;

/// Creates a directory and the missing ones above it, and makes its whole path durable. Returns
/// those that were missing.
///
/// # Errors
/// One of them cannot be created or synced.
pub fn create(path: &Path, mode: u32) -> io::Result<Vec<PathBuf>> {
    create_with(path, mode, sync_name)
}

fn create_with(
    path: &Path,
    mode: u32,
    mut sync_name: impl FnMut(&Path) -> io::Result<()>,
) -> io::Result<Vec<PathBuf>> {
    let path = std::path::absolute(Path::new(".").join(path))?;
    let missing = path.ancestors().take_while(|above| !above.exists());
    let missing = Vec::from_iter(missing.map(Path::to_owned));
    DirBuilder::new().recursive(true).mode(mode).create(&path)?;
    let real = fs::canonicalize(&path)?;
    let device = fs::metadata(&real)?.dev();
    let is_on_device = |above: &Path| fs::metadata(above).is_ok_and(|found| found.dev() == device);
    let names = real
        .ancestors()
        .take_while(|directory| directory.parent().is_some_and(is_on_device));
    for (depth, directory) in names.enumerate() {
        // One that exists may be new too: made by `mkdir`, or by a process that was killed. But it
        // may also be one that cannot be synced, as on a read-only mount.
        let synced = sync_name(directory);
        if depth < missing.len() {
            synced?;
        }
    }
    Ok(missing)
}

fn sync_name(directory: &Path) -> io::Result<()> {
    match sync_parent(directory) {
        // The parent may be entered, but not read.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            Ok(rustix::fs::syncfs(File::open(directory)?)?)
        }
        synced => synced,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_on_the_path_is_synced_whoever_has_made_it() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path().canonicalize().unwrap();
        let [deepest, middle, existing] = ["a/b/c", "a/b", "a"].map(|name| root.join(name));
        fs::create_dir(&existing).unwrap();
        let mut synced = Vec::new();
        let created = create_with(&deepest, PRIVATE, |directory| {
            synced.push(directory.to_owned());
            sync_name(directory)
        });
        assert_eq!(created.unwrap(), synced[..2]);
        assert_eq!(fs::metadata(&middle).unwrap().mode() & USUAL, PRIVATE);
        assert_eq!(synced[..3], [deepest, middle, existing]);
    }

    #[test]
    fn a_failed_sync_is_an_error_only_for_a_new_directory() {
        let root = tempfile::tempdir().unwrap();
        let fail = |_: &Path| Err(io::ErrorKind::ReadOnlyFilesystem.into());
        assert!(create_with(root.path(), USUAL, fail).is_ok());
        assert!(create_with(&root.path().join("new"), USUAL, fail).is_err());
    }
}
