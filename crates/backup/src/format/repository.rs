//! The backups in one location.
//!
//! ```text
//! backups/ID                  a manifest
//! data/ID/PARTITION-NUMBER    a data file, under the ID of the run that wrote it
//! deltas/ID/FROM-TO           a delta on top of a backup
//! unfinished                  the files of a run that has not ended
//! locks/NUMBER-EXPIRY         a command that is changing the location
//! ```

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use mds_transfer::{Error, Result, bad_input, refuse};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::block::Blocks;
use super::delta::DELTAS;
use super::graph::Graph;
use super::manifest::{Partition, check_partitions, time_of, writer_of};
use super::{FILE_BYTES_MAX, Manifest, SecretKey, Store};

const MANIFESTS: &str = "backups";
pub(super) const DATA: &str = "data";
pub(super) const UNFINISHED: &str = "unfinished";

/// The longest JSON of a manifest. It is enough for a million files.
const DOCUMENT_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The layers that a run has stored so far. They are no backup, only a base for the next run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Unfinished {
    /// The ID of that run. Release 0.6.0 does not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) run: Option<String>,
    /// Whether they share no file with a backup.
    pub(super) is_full: bool,
    /// The cluster whose positions they have.
    #[serde(default)]
    pub(super) cluster: String,
    pub(super) partitions: Vec<Partition>,
}

/// A location, and its key.
pub struct Repository<'a> {
    /// The directory or bucket.
    pub store: &'a dyn Store,
    /// With a key all files are encrypted, and others are refused.
    pub key: Option<SecretKey>,
}

pub(super) fn manifest_name(id: &str) -> String {
    format!("{MANIFESTS}/{id}")
}

/// The one ID that begins with `wanted`.
pub(super) fn only_one<'a>(
    ids: impl Iterator<Item = &'a str>,
    wanted: &str,
    place: &str,
) -> Result<&'a str, String> {
    match Vec::from_iter(ids.filter(|id| id.starts_with(wanted)))[..] {
        [id] => Ok(id),
        [] => Err(format!(
            "{place} has no backup `{wanted}`: see `mydatastore backup list`"
        )),
        ref several => Err(format!(
            "{} backups begin with `{wanted}`: see `mydatastore backup list`",
            several.len()
        )),
    }
}

/// Deletes a lock or `unfinished`. Credentials that may not delete leave it empty, which counts as
/// absent.
pub(super) fn discard(store: &dyn Store, name: &str) -> Result<()> {
    match store.delete(name) {
        Err(Error::Refused(_)) => store.put(name, Vec::new()),
        other => other,
    }
}

impl Repository<'_> {
    /// Adds the name of a file to what is wrong with its bytes.
    pub(super) fn in_file<T>(&self, name: &str, outcome: Result<T>) -> Result<T> {
        outcome.map_err(|error| match error {
            Error::Refused(why) => Error::Refused(format!("{}: {why}", self.store.place(name))),
            other => other.at(self.store.place(name)),
        })
    }

    /// A range of a file that has to exist.
    pub(super) fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes> {
        let missing = || self.in_file(name, bad_input("the file is missing"));
        self.store.get(name, range)?.map_or_else(missing, Ok)
    }

    pub(super) fn put_document(&self, name: &str, document: &impl Serialize) -> Result<()> {
        self.store.put(name, self.encode_document(name, document)?)
    }

    pub(super) fn encode_document(
        &self,
        name: &str,
        document: &impl Serialize,
    ) -> Result<Vec<Bytes>> {
        let json = serde_json::to_vec(document).map_err(std::io::Error::from)?;
        if json.len() > DOCUMENT_BYTES_MAX {
            return refuse("the backup has more files than a manifest can name");
        }
        let blocks = Blocks::new(name, self.key.as_ref())?;
        let block = blocks.write(0, &json)?;
        Ok(vec![blocks.header, block])
    }

    fn document<T: DeserializeOwned>(&self, name: &str, mut file: Bytes) -> Result<T> {
        let document = self.take_document(name, &mut file)?;
        match file.is_empty() {
            true => Ok(document),
            false => bad_input("the file is damaged: it has bytes behind its end"),
        }
    }

    /// Takes a document from the start of a file.
    pub(super) fn take_document<T: DeserializeOwned>(
        &self,
        name: &str,
        file: &mut Bytes,
    ) -> Result<T> {
        let json =
            Blocks::open(name, file, self.key.as_ref())?.read(0, file, DOCUMENT_BYTES_MAX)?;
        serde_json::from_slice(&json).or_else(|why| bad_input(format!("it is malformed: {why}")))
    }

    /// The IDs of the backups, the oldest first. Deltas without a manifest count as a damaged
    /// backup, so that no reader takes an older one in its place. They do not count if the location
    /// was emptied under their follower, and has a new backup.
    ///
    /// # Errors
    /// The location cannot be listed.
    pub fn ids(&self) -> Result<Vec<String>> {
        // A base is stored before its deltas, so a folder that is listed first has its manifest.
        let chains = self.store.folders(DELTAS)?;
        let names = self.store.list(MANIFESTS)?.into_keys();
        let ids = names.filter_map(|name| Some(name.strip_prefix(&manifest_name(""))?.to_owned()));
        let mut ids = BTreeSet::from_iter(ids.filter(|id| time_of(id).is_some()));
        let oldest = ids.first().cloned();
        for chain in chains.into_iter().filter(|id| time_of(id).is_some()) {
            if !ids.contains(&chain)
                && !Graph::list(self, &chain)?.edges.is_empty()
                && !self.is_left_over(&chain, oldest.as_deref())?
            {
                ids.insert(chain);
            }
        }
        Ok(Vec::from_iter(ids))
    }

    /// Whether there is a manifest, and all manifests and data files are newer than a chain.
    fn is_left_over(&self, chain: &str, oldest_manifest: Option<&str>) -> Result<bool> {
        if oldest_manifest <= Some(chain) {
            return Ok(false);
        }
        let files = self.store.list(DATA)?;
        let mut writers = files.keys().filter_map(|name| writer_of(name));
        Ok(writers.all(|(run, _)| run > chain))
    }

    /// The ID of the one backup that begins with `wanted`, or else of the newest.
    ///
    /// # Errors
    /// There is no such backup, or several.
    pub fn find(&self, wanted: Option<&str>) -> Result<String> {
        let mut ids = self.ids()?;
        let place = self.store.place("");
        let found = match wanted {
            Some(wanted) => {
                only_one(ids.iter().map(String::as_str), wanted, &place).map(From::from)
            }
            None => ids.pop().ok_or_else(|| format!("{place} has no backup")),
        };
        found.map_err(Error::Refused)
    }

    /// The manifest of a backup.
    ///
    /// # Errors
    /// [`Error::Input`] if it is missing or damaged. [`Error::Refused`] if it needs another key or
    /// a newer version.
    pub fn manifest(&self, id: &str) -> Result<Manifest> {
        let name = manifest_name(id);
        let file = self.read(&name, 0..FILE_BYTES_MAX)?;
        let manifest = self.document(&name, file).and_then(|it: Manifest| {
            check_partitions(&it.partitions)?;
            match it.id == id {
                true => Ok(it),
                false => bad_input("it is the manifest of another backup"),
            }
        });
        self.in_file(&name, manifest)
    }

    /// What an interrupted run has left since the newest of these backups. A location may refuse
    /// to let an older one go.
    pub(super) fn unfinished(&self, ids: &[String]) -> Result<Option<Unfinished>> {
        let is_latest = |run: &String| Some(run) > ids.last();
        let stored = self.stored_unfinished()?;
        Ok(stored.filter(|unfinished| unfinished.run.as_ref().is_none_or(is_latest)))
    }

    /// Damage only makes the next run write more.
    fn stored_unfinished(&self) -> Result<Option<Unfinished>> {
        let file = match self.store.get(UNFINISHED, 0..FILE_BYTES_MAX) {
            Ok(Some(file)) => file,
            Ok(None) | Err(Error::Archived(_)) => return Ok(None),
            Err(error) => return Err(error),
        };
        let read = self.document(UNFINISHED, file);
        match read.and_then(|it: Unfinished| check_partitions(&it.partitions).map(|()| it)) {
            Err(Error::Input(_)) => Ok(None),
            other => self.in_file(UNFINISHED, other.map(Some)),
        }
    }
}
