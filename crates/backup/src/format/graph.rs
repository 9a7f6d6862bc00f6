//! The deltas of one base, as a graph of instants.
//!
//! **Invariant**: a backup with deltas opens only after each file of its path has matched its hash.
//! A damaged delta is avoided if another path leads to the same instant.

use std::collections::{BTreeMap, BTreeSet};

use mds_transfer::{Error, Result, bad_input};

use super::delta::{DELTAS, Delta, Edge, name_of, owner_of};
use super::time::utc;
use super::{Manifest, Repository, data_file};

/// The deltas of one base.
pub(super) struct Graph<'a> {
    repository: &'a Repository<'a>,
    base: String,
    pub(super) edges: BTreeSet<Edge>,
    /// Their length, with that of their other files, by the instant that they lead to.
    pub(super) bytes: BTreeMap<u64, u64>,
}

impl<'a> Graph<'a> {
    pub(super) fn list(repository: &'a Repository<'a>, base: &str) -> Result<Graph<'a>> {
        let files = repository.store.list(&format!("{DELTAS}/{base}"))?;
        let head =
            |name: &String| Some(owner_of(name)?.1).filter(|edge| *name == name_of(base, *edge));
        let mut bytes = BTreeMap::new();
        for (name, length) in &files {
            let to_ms = owner_of(name).map_or(0, |(_, (_, to_ms))| to_ms);
            *bytes.entry(to_ms).or_default() += length;
        }
        Ok(Graph {
            repository,
            base: base.to_owned(),
            edges: files.keys().filter_map(head).collect(),
            bytes,
        })
    }

    /// The latest instant of a delta that is not after this time.
    pub(super) fn last_until(&self, at_ms: u64) -> Option<u64> {
        self.edges
            .iter()
            .map(|(_, to_ms)| *to_ms)
            .filter(|to_ms| *to_ms <= at_ms)
            .max()
    }

    /// The fewest edges that have the effect of this one, but for those that are `avoided`. The
    /// error is the last instant on the way that can be reached.
    pub(super) fn path(&self, (from, to): Edge, avoided: &[Edge]) -> Result<Vec<Edge>, u64> {
        // For each instant that is reached, the number of steps and the instant before.
        let mut reached = BTreeMap::from([(from, (0, from))]);
        let edges = self.edges.range((from, 0)..).take_while(|edge| edge.0 < to);
        for edge in edges.filter(|edge| edge.1 <= to && !avoided.contains(edge)) {
            if let Some(way) = reached.get(&edge.0).map(|(steps, _)| (steps + 1, edge.0)) {
                reached
                    .entry(edge.1)
                    .and_modify(|best| *best = way.min(*best))
                    .or_insert(way);
            }
        }
        let mut path = Vec::new();
        let mut at = to;
        while at != from {
            let last = || reached.keys().next_back().copied().unwrap_or(from);
            let (_, before) = reached.get(&at).ok_or_else(last)?;
            path.push((*before, std::mem::replace(&mut at, *before)));
        }
        path.reverse();
        Ok(path)
    }

    pub(super) fn delta(&self, edge: Edge) -> Result<Delta> {
        Delta::read(self.repository, &self.base, edge)
    }

    /// The newest delta whose head can be read.
    pub(super) fn newest(&self) -> Result<Option<Delta>> {
        let mut edges = Vec::from_iter(&self.edges);
        edges.sort_by_key(|(from, to)| (to, from));
        let mut deltas = edges.into_iter().rev().map(|edge| self.delta(*edge));
        deltas
            .find(|delta| !matches!(delta, Err(Error::Input(_) | Error::Archived(_))))
            .transpose()
    }

    /// The base at one of its instants.
    fn open(&self, base: Manifest, at_ms: u64) -> Result<Manifest> {
        let folder = self
            .repository
            .store
            .place(&format!("{DELTAS}/{}", self.base));
        let mut intact = BTreeMap::new();
        let mut damaged = Vec::new();
        let mut fault = None;
        let mut goal = at_ms;
        let path = loop {
            let path = match self.path((base.instant_ms(), goal), &damaged) {
                Ok(path) => path,
                Err(last) => {
                    goal = last;
                    continue;
                }
            };
            let Some(&edge) = path.iter().find(|edge| !intact.contains_key(*edge)) else {
                break path;
            };
            let check =
                |delta: Delta| data_file::check_all(self.repository, &delta.files).map(|()| delta);
            match self.delta(edge).and_then(check) {
                Err(Error::Input(why)) => {
                    damaged.push(edge);
                    fault = Some(why);
                }
                delta => drop(intact.insert(edge, delta?)),
            }
        };
        if goal != at_ms {
            let why = fault.unwrap_or(format!("{folder}/{goal}-...: the file is missing"));
            let instant = utc(goal);
            return bad_input(format!(
                "{why}\nThe last intact instant before it is --at {instant}"
            ));
        }
        Ok(base.with(path.iter().filter_map(|edge| intact.remove(edge)).collect()))
    }
}

impl Repository<'_> {
    /// Opens the backup whose ID begins like this. `ID@MILLISECONDS` names an instant of its chain.
    ///
    /// # Errors
    /// As [`Repository::find`] and [`Repository::manifest`].
    pub fn open(&self, name: &str) -> Result<Manifest> {
        let instant = name
            .split_once('@')
            .and_then(|(id, ms)| Some((id, ms.parse().ok()?)));
        let base = self.manifest(&self.find(Some(instant.map_or(name, |(id, _)| id)))?)?;
        match instant {
            Some((_, at_ms)) => Graph::list(self, &base.id)?.open(base, at_ms),
            None => Ok(base),
        }
    }
}
