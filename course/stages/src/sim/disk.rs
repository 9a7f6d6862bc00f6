//! A node's disk: an append-only log that loses what was not synced.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use crate::system::Payload;

#[derive(Default)]
pub(super) struct Disk {
    records: Vec<Rc<dyn Payload>>,
    /// The size of each record.
    sizes: Vec<usize>,
    /// When each record was appended.
    times: Vec<Duration>,
    /// How many records survive a crash.
    synced: usize,
    /// How many records the backup has.
    backed_up: usize,
}

impl Disk {
    pub(super) fn records(&self) -> &[Rc<dyn Payload>] {
        &self.records
    }

    pub(super) fn bytes(&self) -> usize {
        self.sizes.iter().sum()
    }

    pub(super) fn unsynced(&self) -> usize {
        self.records.len() - self.synced
    }

    pub(super) fn append(&mut self, record: Rc<dyn Payload>, bytes: usize, now: Duration) {
        self.records.push(record);
        self.sizes.push(bytes);
        self.times.push(now);
    }

    pub(super) fn finish_sync(&mut self) {
        self.synced = self.records.len();
    }

    pub(super) fn crash(&mut self) {
        self.truncate(self.synced);
    }

    pub(super) fn back_up(&mut self) {
        self.backed_up = self.synced;
    }

    pub(super) fn restore(&mut self) {
        self.truncate(self.backed_up);
    }

    /// The node is down, so all records are synced.
    pub(super) fn damage(&mut self, period: Range<Duration>) {
        let first = self.times.partition_point(|&at| at < period.start);
        let end = self.times.partition_point(|&at| at < period.end);
        self.records.drain(first..end);
        self.sizes.drain(first..end);
        self.times.drain(first..end);
        self.synced = self.records.len();
    }

    fn truncate(&mut self, records: usize) {
        self.records.truncate(records);
        self.sizes.truncate(records);
        self.times.truncate(records);
        self.synced = records;
    }
}
