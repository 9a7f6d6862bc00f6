//! The temporary files of imports and restores.

use std::io;
use std::path::PathBuf;

use mds_transfer::Storage;
use mds_transfer::temp::TempSpace;

/// A directory for files without names, which go with the process.
#[derive(Default)]
pub(super) struct TempDirectory {
    /// `None` for `TMPDIR`.
    pub(super) path: Option<PathBuf>,
}

/// For a command that has no directory of its own.
pub(super) const TMPDIR: &TempDirectory = &TempDirectory { path: None };

impl TempSpace for TempDirectory {
    fn create_file(&self) -> io::Result<Box<dyn Storage>> {
        let path = self.path.clone().unwrap_or_else(std::env::temp_dir);
        Ok(Box::new(tempfile::tempfile_in(path)?))
    }

    fn place(&self) -> String {
        match &self.path {
            Some(path) => path.display().to_string(),
            None => format!("{} (TMPDIR)", std::env::temp_dir().display()),
        }
    }
}
