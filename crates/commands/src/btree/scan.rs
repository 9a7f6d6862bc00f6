//! Visits a long range of entries in their encoded form, and keeps no decoded page.

use std::ops::Range;

use super::seek::DEPTH_MAX;
use super::{Entry, LEAF, Link, Node, Pages, Tree, overflow};
use crate::Refusal;

type Visit<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), Refusal>;

impl<E: Entry> Tree<E> {
    /// Visits the entries at these positions in their order, until `visit` fails. The pages that
    /// it reads enter the cache.
    pub(crate) fn scan(&self, places: Range<usize>, visit: Visit<'_>) -> Result<(), Refusal> {
        self.root.scan(&self.pages, places, DEPTH_MAX, visit)
    }
}

impl<E: Entry> Node<E> {
    fn scan(
        &self,
        pages: &Pages,
        places: Range<usize>,
        depth: usize,
        visit: Visit<'_>,
    ) -> Result<(), Refusal> {
        let links = match self {
            Node::Inner(links) => links,
            Node::Leaf(leaf) => {
                let mut places = places.start..places.end.min(leaf.len());
                return places.try_for_each(|place| visit(&leaf.encoded(place)));
            }
        };
        let mut before = 0_usize;
        for link in links {
            let start = places.start.saturating_sub(before);
            let end = places.end.saturating_sub(before).min(link.entries);
            if start < end && depth > 0 && !pages.reader.waits() {
                link.scan(pages, start..end, depth - 1, visit)?;
            }
            before = before.saturating_add(link.entries);
        }
        Ok(())
    }
}

impl<E: Entry> Link<E> {
    fn scan(
        &self,
        pages: &Pages,
        places: Range<usize>,
        depth: usize,
        visit: Visit<'_>,
    ) -> Result<(), Refusal> {
        let number = self
            .page
            .filter(|page| self.node.get().is_none() && !overflow::is_head(*page));
        let Some((location, number)) = pages.location.as_ref().zip(number) else {
            return self.node(pages).scan(pages, places, depth, visit);
        };
        let Some(page) = pages
            .reader
            .read_indexed::<E>(location.name_of(number), self.hash)
        else {
            return Ok(());
        };
        let Some(mut rest) = page
            .bytes
            .strip_prefix(&[LEAF])
            .filter(|_| self.buffer.bytes() == 0)
        else {
            let mut node = Node::<E>::take(page.bytes.clone()).unwrap_or_default();
            self.buffer
                .replay(|place, change| node.change(place, change));
            return node.scan(pages, places, depth, visit);
        };
        let entries = std::iter::from_fn(|| rest.split_off(..E::measure(rest)?.0));
        entries
            .take(places.end)
            .skip(places.start)
            .try_for_each(visit)
    }
}
