//! Files that appear completely or not at all, even across a power failure.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Creates or replaces a file that only its owner can read. `fill` writes it under the name
/// `path.suffix`, which no other writer may use at the same time.
///
/// # Errors
/// `fill` or the disk has failed. The file is then as it was.
pub fn create<T, E: From<io::Error>>(
    path: &Path,
    suffix: &str,
    fill: impl FnOnce(File) -> Result<T, E>,
) -> Result<T, E> {
    let temporary = path.with_added_extension(suffix);
    // A crash may have left it.
    let _ = fs::remove_file(&temporary);
    let mut options = File::options();
    options.read(true).write(true).create_new(true).mode(0o600);
    let file = options.open(&temporary)?;
    let created = fill(file.try_clone()?).and_then(|filled| {
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        sync_parent(path)?;
        Ok(filled)
    });
    created.inspect_err(|_| _ = fs::remove_file(&temporary))
}

/// Creates or replaces a file with these bytes, as [`create`] does.
///
/// # Errors
/// The disk has failed.
pub fn write(path: &Path, suffix: &str, parts: &[impl AsRef<[u8]>]) -> io::Result<()> {
    create(path, suffix, |file| {
        let mut file = BufWriter::new(file);
        let mut parts = parts.iter().map(AsRef::as_ref);
        parts.try_for_each(|part| file.write_all(part))?;
        file.flush()
    })
}

/// Makes the creation, renaming or deletion of `path` durable.
///
/// # Errors
/// The disk has failed.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_write_changes_nothing_and_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.json");
        fs::write(dir.path().join("state.json.new"), "left by a crash").unwrap();
        write(&path, "new", &["a", "b"]).unwrap();

        let failed: io::Result<()> = create(&path, "new", |mut file| {
            file.write_all(b"half")?;
            Err(io::ErrorKind::StorageFull.into())
        });
        assert_eq!(failed.unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(fs::read(&path).unwrap(), b"ab");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
