//! The records of a cut, for an export of one instant.

use bytes::Bytes;
use mds_types::Record;
use mds_types::slot::partition_of;

use crate::cut::Cut;
use crate::wire::ITEMS_MAX;
use crate::{Error, Page, Records, Result};

/// Reads the partitions of cuts by their tokens.
#[expect(clippy::missing_errors_doc, reason = "errors are the implementer's")]
pub trait Pins {
    /// The records behind a key.
    fn page(&self, token: &str, after: Option<Bytes>) -> Result<Page>;

    /// The records at the first of these keys: at least one, and all unless the values are large.
    fn get(&self, token: &str, keys: &[Bytes]) -> Result<Vec<Option<Record>>>;
}

/// The records of one cut.
pub struct Pinned<'a> {
    /// Where they are read.
    pub pins: &'a dyn Pins,
    /// The cut.
    pub cut: &'a Cut,
    /// The number of partitions of the cluster.
    pub partition_count: u16,
}

impl Pinned<'_> {
    fn token(&self, partition: u16) -> Result<&str> {
        let all = &self.cut.partitions;
        match all.binary_search_by_key(&partition, |it| it.partition) {
            Ok(index) => Ok(&all[index].token),
            Err(_) => Err(Error::Unavailable(format!(
                "the snapshot lacks partition {partition}"
            ))),
        }
    }
}

impl Records for Pinned<'_> {
    fn partition_count(&self) -> u16 {
        self.partition_count
    }

    fn scan(&self, partition: u16, after: Option<Bytes>) -> Result<Page> {
        self.pins.page(self.token(partition)?, after)
    }

    fn get(&self, keys: &[Bytes]) -> Result<Vec<Option<Record>>> {
        let partition = |key: &Bytes| partition_of(key, self.partition_count).0;
        let mut records = Vec::new();
        while let rest @ [first, ..] = &keys[records.len()..] {
            let together = rest
                .iter()
                .take_while(|it| partition(it) == partition(first));
            let asked = &rest[..together.take(ITEMS_MAX).count()];
            let found = self.pins.get(self.token(partition(first))?, asked)?;
            if !(1..=asked.len()).contains(&found.len()) {
                return Err(Error::Unavailable(
                    "the node answered other keys".to_owned(),
                ));
            }
            records.extend(found);
        }
        Ok(records)
    }
}
