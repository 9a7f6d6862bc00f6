//! The commands that turn one list into another.
//!
//! The subtrees that both lists share are matched first. Between them, equal elements are matched
//! as in a *patience diff*. What remains are splices, which are applied from the last to the first,
//! so that the positions of the old list stay valid.
//!
//! Redis cannot remove or insert at a position in the middle of a list. So `LSET` first puts a
//! placeholder there, which `LREM` or `LINSERT` then finds.

use std::collections::HashMap;
use std::ops::Range;

use bytes::Bytes;

use super::List;
use crate::btree::SharedRun;
use crate::difference::{Edits, NeedsWhole, word};

/// `LINSERT` searches the list. If all of them would pass more elements than this, the replica is
/// quicker with the whole list.
const SEARCHED_ELEMENTS_MAX: usize = 100_000_000;

/// Elements that take the place of a range of the old list.
struct Splice<'a> {
    removed: Range<usize>,
    inserted: Vec<&'a Bytes>,
}

impl List {
    /// Neither list has an element that contains the number `absent`.
    pub(crate) fn edits_since(
        &self,
        old: &List,
        absent: u128,
        edits: &mut Edits,
    ) -> Result<(), NeedsWhole> {
        let splices = self.splices_since(old)?;
        let old_length = old.elements.len();
        let removed: usize = splices.iter().map(|splice| splice.removed.len()).sum();
        if removed == old_length {
            return Err(NeedsWhole);
        }
        let removed_mark = word(format_args!("removed:{absent:x}"));
        let pivot = word(format_args!("pivot:{absent:x}"));
        let mut has_marks = false;
        let mut searched = 0;
        for Splice { removed, inserted } in splices.into_iter().rev() {
            let mut inserted = inserted.into_iter().cloned();
            if removed.end == old_length {
                if !removed.is_empty() {
                    edits.add("LTRIM", [word(0), word(removed.start - 1)]);
                }
                edits.add_each("RPUSH", &[], inserted.map(|element| [element]));
                continue;
            }
            if removed.start == 0 {
                if !removed.is_empty() {
                    edits.add("LTRIM", [word(removed.end), word(-1)]);
                }
                edits.add_each("LPUSH", &[], inserted.rev().map(|element| [element]));
                continue;
            }
            for place in removed.clone() {
                has_marks |= inserted.len() == 0;
                let element = inserted.next().unwrap_or_else(|| removed_mark.clone());
                edits.add("LSET", [word(place), element]);
            }
            let count = inserted.len();
            searched += count * removed.end;
            if searched > SEARCHED_ELEMENTS_MAX {
                return Err(NeedsWhole);
            }
            if count > 0 {
                let next = old.elements.get(removed.end).ok_or(NeedsWhole)?;
                edits.add("LSET", [word(removed.end), pivot.clone()]);
                for element in inserted {
                    edits.add("LINSERT", ["BEFORE".into(), pivot.clone(), element]);
                }
                edits.add("LSET", [word(removed.end + count), next.clone()]);
            }
        }
        if has_marks {
            edits.add("LREM", [word(0), removed_mark]);
        }
        Ok(())
    }

    /// In ascending order. At least one element of the old list lies between two of them.
    fn splices_since<'a>(&'a self, old: &'a List) -> Result<Vec<Splice<'a>>, NeedsWhole> {
        let end = SharedRun {
            old_start: old.elements.len(),
            new_start: self.elements.len(),
            length: 0,
        };
        let mut splices = Vec::new();
        let mut old_place = 0;
        let mut new_place = 0;
        let runs = self.elements.shared_with(&old.elements)?;
        for run in runs.into_iter().chain([end]) {
            // Only the pages of two different trees can change their order.
            if run.new_start < new_place {
                return Err(NeedsWhole);
            }
            let old_gap = old.elements_in(old_place..run.old_start);
            let new_gap = self.elements_in(new_place..run.new_start);
            add_splices(old_place, &old_gap, &new_gap, &mut splices);
            old_place = run.old_start + run.length;
            new_place = run.new_start + run.length;
        }
        Ok(splices)
    }

    fn elements_in(&self, places: Range<usize>) -> Vec<&Bytes> {
        let elements = self.elements.range(places);
        elements.map(|(_, element)| element).collect()
    }
}

/// Adds the splices that turn `old`, which begins at `start` of its list, into `new`.
fn add_splices<'a>(start: usize, old: &[&Bytes], new: &[&'a Bytes], splices: &mut Vec<Splice<'a>>) {
    let is_same = |(old, new): &(&&Bytes, &&Bytes)| old == new;
    let prefix = old.iter().zip(new).take_while(is_same).count();
    let old = &old[prefix..];
    let new = &new[prefix..];
    let from_the_end = old.iter().rev().zip(new.iter().rev());
    let suffix = from_the_end.take_while(is_same).count();
    let old = &old[..old.len() - suffix];
    let new = &new[..new.len() - suffix];

    let start = start + prefix;
    let mut old_place = 0;
    let mut new_place = 0;
    let end = Match {
        old: old.len(),
        new: new.len(),
    };
    for kept in longest_ascending(&matches(old, new))
        .into_iter()
        .chain([end])
    {
        if old_place < kept.old || new_place < kept.new {
            splices.push(Splice {
                removed: start + old_place..start + kept.old,
                inserted: new[new_place..kept.new].to_vec(),
            });
        }
        old_place = kept.old + 1;
        new_place = kept.new + 1;
    }
}

/// The positions of two equal elements.
#[derive(Clone, Copy)]
struct Match {
    old: usize,
    new: usize,
}

/// Pairs the n-th occurrence of each element in `new` with its n-th occurrence in `old`.
fn matches(old: &[&Bytes], new: &[&Bytes]) -> Vec<Match> {
    if new.is_empty() {
        return Vec::new();
    }
    let mut places: HashMap<&Bytes, Vec<usize>> = HashMap::new();
    for (place, element) in old.iter().enumerate().rev() {
        places.entry(element).or_default().push(place);
    }
    let pair = |(new, element): (usize, &&Bytes)| {
        let old = places.get_mut(*element)?.pop()?;
        Some(Match { old, new })
    };
    new.iter().enumerate().filter_map(pair).collect()
}

/// The longest subsequence of matches whose old positions ascend.
fn longest_ascending(matches: &[Match]) -> Vec<Match> {
    // For each length, the match that ends a subsequence of that length at the lowest position.
    let mut ends: Vec<usize> = Vec::new();
    let mut predecessors = Vec::with_capacity(matches.len());
    for (index, candidate) in matches.iter().enumerate() {
        let length = ends.partition_point(|end| matches[*end].old < candidate.old);
        predecessors.push(ends[..length].last().copied());
        match ends.get_mut(length) {
            Some(end) => *end = index,
            None => ends.push(index),
        }
    }
    let backwards = std::iter::successors(ends.last().copied(), |index| predecessors[*index]);
    let mut longest = Vec::from_iter(backwards.map(|index| matches[index]));
    longest.reverse();
    longest
}
