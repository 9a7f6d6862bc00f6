//! Secondary indexes of a stream: trees whose entries are nothing but their sort keys.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::{Bytes, BytesMut};

use super::Id;
use crate::btree::{Entry, Tree};
use crate::part::{put_part, read_part, take_part};

/// An entry of an index, which ends with an ID. See [`Entry::IS_SCATTERED`] for the parameter.
#[derive(Clone, Debug)]
pub(super) struct Indexed<const IS_SCATTERED: bool>(pub(super) Bytes);

impl<const IS_SCATTERED: bool> Indexed<IS_SCATTERED> {
    pub(super) fn new(prefix: &[u8], id: Id) -> Self {
        Indexed([prefix, &id.to_bytes()].concat().into())
    }

    pub(super) fn id(&self) -> Option<Id> {
        self.0.last_chunk().copied().map(Id::of_bytes)
    }
}

impl<const IS_SCATTERED: bool> Entry for Indexed<IS_SCATTERED> {
    const IS_SCATTERED: bool = IS_SCATTERED;

    fn put(&self, out: &mut BytesMut) {
        put_part(out, &self.0);
    }

    fn take(bytes: &mut Bytes) -> Option<Self> {
        take_part(bytes).map(Indexed)
    }

    fn measure(bytes: &[u8]) -> Option<(usize, usize)> {
        <Bytes as Entry>::measure(bytes)
    }

    fn bytes(&self) -> usize {
        Entry::bytes(&self.0)
    }

    fn sort_key(&self) -> Bytes {
        self.0.clone()
    }

    fn cmp_written(mut bytes: &[u8], sort_key: &[u8]) -> Option<Ordering> {
        Some(read_part(&mut bytes)?.cmp(sort_key))
    }
}

impl<const IS_SCATTERED: bool> Tree<Indexed<IS_SCATTERED>> {
    /// The positions of the entries that consist of this prefix and an ID from `first` on.
    pub(super) fn places_of(&self, prefix: &[u8], first: Id) -> Range<usize> {
        let behind_last = [prefix, &Id::MAX.to_bytes(), &[0]].concat();
        let first = Indexed::<IS_SCATTERED>::new(prefix, first);
        self.count_before(&first.0)..self.count_before(&behind_last)
    }
}
