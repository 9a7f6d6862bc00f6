//! `backup verify`: reads everything that a restore would read.

use std::collections::BTreeMap;

use mds_types::database::client_key;

use super::create::keyspace_of;
use super::manifest::name_of;
use super::{Contents, Host, data_file};
use crate::error::{bad_input, shown};
use crate::{Error, Piece, Result, Sink};

/// What a verification has found.
#[derive(Clone, PartialEq, Eq, Default, Debug, serde::Serialize)]
pub struct Verified {
    /// The files that were read.
    pub files: u64,
    /// The keys that were read whole.
    pub keys: u64,
    /// Each damaged or missing file, and the first other fault of each partition.
    pub faults: Vec<String>,
}

impl Verified {
    /// Records a fault of the backup, and passes on one of the store.
    fn add(&mut self, outcome: Result<()>) -> Result<()> {
        match outcome {
            Err(Error::Input(why)) => self.faults.push(why),
            other => other?,
        }
        Ok(())
    }
}

struct Nowhere;

impl Sink for Nowhere {
    fn piece(&mut self, _: Piece) -> Result<()> {
        Ok(())
    }
}

/// Checks the hash of every file and value, decodes every collection with all its pages, and
/// counts the keys.
///
/// # Errors
/// The location has failed.
pub fn verify(contents: &Contents<'_>, host: &dyn Host) -> Result<Verified> {
    let (mut found, mut done) = (Verified::default(), 0_u64);
    let partitions = &contents.manifest.partitions;
    let total = partitions.iter().map(|it| it.record_bytes);
    let total = total.fold(0, u64::saturating_add);
    for (number, partition) in (0..).zip(partitions) {
        let faults = found.faults.len();
        for file in partition.files() {
            host.progress("verifying", (done, total), "bytes")?;
            found.add(data_file::check(contents.repository, file))?;
            found.files += 1;
        }
        if found.faults.len() == faults {
            let mut progress = |bytes| {
                done += bytes;
                host.progress("verifying", (done, total), "bytes")
            };
            let keys = read_partition(contents, number, &mut progress);
            let read = keys.map(|keys| found.keys += keys);
            found.add(read)?;
        }
    }
    if found.faults.is_empty() {
        found.add(contents.libraries().map(drop))?;
    }
    Ok(found)
}

/// Returns the number of its keys.
fn read_partition(
    contents: &Contents<'_>,
    number: u16,
    progress: &mut dyn FnMut(u64) -> Result<()>,
) -> Result<u64> {
    let (mut layers, reader) = (contents.layers(number), contents.reader());
    let mut keys = BTreeMap::new();
    layers.seek(&[])?;
    while let Some((key, summary)) = layers.peek() {
        if contents.partition_of(key) != number {
            return bad_input(format!("{} is not a key of partition {number}", shown(key)));
        }
        progress((key.len() + summary.length) as u64)?;
        if let (Some(keyspace), Some(record)) = (keyspace_of(key, summary), layers.record()?) {
            *keys.entry(keyspace).or_insert(0) += 1;
            if summary.collection.is_some() {
                let name = client_key(&record.key);
                contents.read(&reader, record, &name, &mut Nowhere)?;
            }
        }
        layers.advance()?;
    }
    let keys = BTreeMap::from_iter(keys.into_iter().map(|(it, count)| (name_of(it), count)));
    match keys == contents.manifest.partitions[usize::from(number)].keys {
        true => Ok(keys.values().sum()),
        false => bad_input(format!(
            "partition {number} has another number of keys than its manifest says"
        )),
    }
}
