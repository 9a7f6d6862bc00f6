//! The location of backups, in memory. It can fail at any write, which also stands for a command
//! that is killed there.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use mds_backup::format::Store;
use mds_transfer::{Error, Result};

#[derive(Default)]
pub(super) struct Location {
    files: RefCell<BTreeMap<String, Bytes>>,
    /// So many writes and deletions succeed. The next takes effect but fails, and later ones only
    /// fail.
    pub(super) fails_after: Cell<Option<i64>>,
}

impl Location {
    fn change(&self, change: impl FnOnce(&mut BTreeMap<String, Bytes>)) -> Result<()> {
        let left = self.fails_after.get();
        self.fails_after.set(left.map(|it| it - 1));
        if left.is_none_or(|it| it >= 0) {
            change(&mut self.files.borrow_mut());
        }
        match left {
            Some(..=0) => Err(Error::Unavailable("the location has failed".to_owned())),
            _ => Ok(()),
        }
    }
}

impl Store for Location {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<()> {
        self.change(|files| drop(files.insert(name.to_owned(), parts.concat().into())))
    }

    fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        Ok(self.files.borrow().get(name).map(|file| {
            let within = |at: u64| at.min(file.len() as u64) as usize;
            file.slice(within(range.start)..within(range.end))
        }))
    }

    fn list(&self, folder: &str) -> Result<BTreeMap<String, u64>> {
        let files = self.files.borrow();
        let files = files.iter().filter(|(name, _)| name.starts_with(folder));
        Ok(files.map(|it| (it.0.clone(), it.1.len() as u64)).collect())
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.change(|files| drop(files.remove(name)))
    }

    fn place(&self, name: &str) -> String {
        name.to_owned()
    }
}
