//! The instants that a location can be restored to.
//!
//! **Invariant**: a backup with deltas opens only after each file of its path has matched its hash.
//! A damaged delta is avoided if another path leads to the same instant.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::delta::{DELTAS, Delta, Edge, name_of, owner_of};
use super::events::{Event, Outline, Watch};
use super::manifest::{gap_of, time_of};
use super::time::utc;
use super::{Manifest, Repository, data_file};
use crate::cut::Cut;
use crate::error::{bad_input, refuse};
use crate::{Error, Result};

/// No chain lasts longer, unless its successors fail. An ID's time differs less from its instant.
const CHAIN_MS_MAX: u64 = 2 * 24 * 60 * 60 * 1_000;

/// The deltas of one base.
pub(super) struct Graph<'a> {
    repository: &'a Repository<'a>,
    base: String,
    edges: BTreeSet<Edge>,
    /// Their length, with that of their other files.
    bytes: u64,
}

impl<'a> Graph<'a> {
    pub(super) fn list(repository: &'a Repository<'a>, base: &str) -> Result<Graph<'a>> {
        let files = repository.store.list(&format!("{DELTAS}/{base}"))?;
        let head = |name: &String| Some(owner_of(name)?.1).filter(|it| *name == name_of(base, *it));
        Ok(Graph {
            repository,
            base: base.to_owned(),
            edges: files.keys().filter_map(head).collect(),
            bytes: files.values().sum(),
        })
    }

    /// The latest instant of a delta that is not after this time.
    pub(super) fn last_until(&self, at_ms: u64) -> Option<u64> {
        self.edges
            .iter()
            .map(|it| it.1)
            .filter(|it| *it <= at_ms)
            .max()
    }

    /// The fewest edges that have the effect of this one, but for those that are `avoided`. The
    /// error is the last instant on the way that can be reached.
    pub(super) fn path(&self, (from, to): Edge, avoided: &[Edge]) -> Result<Vec<Edge>, u64> {
        // For each instant that is reached, the number of steps and the instant before.
        let mut reached = BTreeMap::from([(from, (0, from))]);
        let edges = self.edges.range((from, 0)..).take_while(|it| it.0 < to);
        for edge in edges.filter(|it| it.1 <= to && !avoided.contains(it)) {
            if let Some(way) = reached.get(&edge.0).map(|(steps, _)| (steps + 1, edge.0)) {
                reached
                    .entry(edge.1)
                    .and_modify(|it| *it = way.min(*it))
                    .or_insert(way);
            }
        }
        let (mut path, mut at) = (Vec::new(), to);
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
    fn newest(&self) -> Result<Option<Delta>> {
        let mut edges = Vec::from_iter(&self.edges);
        edges.sort_by_key(|(from, to)| (to, from));
        let mut deltas = edges.into_iter().rev().map(|it| self.delta(*it));
        deltas
            .find(|it| !matches!(it, Err(Error::Input(_))))
            .transpose()
    }

    /// The base at one of its instants.
    fn open(&self, base: Manifest, at_ms: u64) -> Result<Manifest> {
        let folder = self
            .repository
            .store
            .place(&format!("{DELTAS}/{}", self.base));
        let (mut intact, mut damaged, mut fault) = (BTreeMap::new(), Vec::new(), None);
        let mut goal = at_ms;
        let path = loop {
            let path = match self.path((base.instant_ms(), goal), &damaged) {
                Ok(path) => path,
                Err(last) => {
                    goal = last;
                    continue;
                }
            };
            let Some(&edge) = path.iter().find(|it| !intact.contains_key(*it)) else {
                break path;
            };
            let check = |it: Delta| data_file::check_all(self.repository, &it.files).map(|()| it);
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
        Ok(base.with(path.iter().filter_map(|it| intact.remove(it)).collect()))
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
        let base = self.manifest(&self.find(Some(instant.map_or(name, |it| it.0)))?)?;
        match instant {
            Some((_, at_ms)) => Graph::list(self, &base.id)?.open(base, at_ms),
            None => Ok(base),
        }
    }

    /// The name of the last instant that is not after `at_ms`, or of the newest. `now_ms` keeps
    /// deltas that were taken under a wrong clock from hiding later backups.
    ///
    /// # Errors
    /// There is none, or as [`Repository::manifest`].
    pub fn last_until(&self, at_ms: Option<u64>, now_ms: u64) -> Result<String> {
        let (mut ids, until_ms) = (self.ids()?, at_ms.unwrap_or(u64::MAX));
        let began_ms = |id: &String| time_of(id).unwrap_or(0);
        let Some(oldest) = ids.first().cloned() else {
            return self.find(None);
        };
        ids.retain(|id| began_ms(id) <= until_ms.saturating_add(CHAIN_MS_MAX));
        let mut best = loop {
            let Some(id) = ids.pop() else {
                let (place, first) = (
                    self.store.place(""),
                    utc(self.manifest(&oldest)?.instant_ms()),
                );
                return refuse(format!(
                    "{place} has nothing as old as {}: it begins at {first}",
                    utc(until_ms)
                ));
            };
            match self.manifest(&id).map(|it| it.instant_ms()) {
                Err(Error::Input(_)) if began_ms(&id) > until_ms => {}
                Err(Error::Input(_)) => return Ok(id),
                Ok(instant_ms) if instant_ms > until_ms => {}
                instant_ms => break (instant_ms?, id),
            }
        };
        // The chain of an earlier base goes on until its successor has caught up, and beside the
        // backups of `backup create`.
        ids.retain(|id| began_ms(id) + CHAIN_MS_MAX >= best.0);
        let earlier = ids
            .into_iter()
            .rev()
            .map(|id| (id, at_ms.unwrap_or(now_ms)));
        let mut chains = 0;
        for (id, until_ms) in [(best.1.clone(), until_ms)].into_iter().chain(earlier) {
            if chains < 2
                && let Some(ms) = Graph::list(self, &id)?.last_until(until_ms)
            {
                (chains, best) = (chains + 1, best.max((ms, format!("{id}@{ms}"))));
            }
        }
        Ok(best.1)
    }
}

/// A time in which a cluster was backed up continuously.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Span {
    /// The ID of the cluster.
    pub cluster: String,
    /// Its first instant.
    pub from_ms: u64,
    /// Its last instant.
    pub to_ms: u64,
    /// The length of its deltas.
    pub bytes: u64,
}

/// The spans and the events of a location.
#[derive(Default, Debug, Serialize)]
pub struct Timeline {
    /// The oldest is first.
    pub spans: Vec<Span>,
    /// The oldest is first.
    pub events: Vec<Event>,
    /// The latest outline of each cluster.
    #[serde(skip)]
    latest: BTreeMap<String, Outline>,
}

impl Timeline {
    /// Adds the flushes that a cluster has had since its last backup, from a cut of it.
    pub fn add_present(&mut self, cluster: &str, cut: &Cut) {
        let Some(latest) = self.latest.get(cluster) else {
            return;
        };
        let tracked = cut.partitions.iter().flat_map(|it| &it.tracking);
        let mut watch = Watch::new(latest.clone());
        watch.see(&Outline {
            at_ms: cut.at_ms,
            flushes: tracked.flat_map(|it| it.flushes.clone()).collect(),
            gaps: cut.closed().into_iter().map(gap_of).collect(),
            ..latest.clone()
        });
        self.events.extend(watch.events);
    }

    /// The last instant of any cluster but this one.
    pub fn last_of_others(&self, cluster: &str) -> Option<u64> {
        let others = self.latest.iter().filter(|(id, _)| *id != cluster);
        others.map(|(_, it)| it.at_ms).max()
    }

    /// Adds a backup with its deltas. Backups are added in the order of their IDs.
    ///
    /// # Errors
    /// The location has failed.
    pub fn add(&mut self, repository: &Repository<'_>, base: &Manifest) -> Result<()> {
        let (mut outline, mut events) = (base.outline(), Vec::new());
        let latest = self
            .latest
            .entry(base.cluster.clone())
            .or_insert(outline.clone());
        if latest.at_ms < outline.at_ms {
            let mut watch = Watch::new(latest.clone());
            watch.see(&outline);
            events = watch.events;
        }
        let graph = (base.deltas_kept_ms > 0).then(|| Graph::list(repository, &base.id));
        if let Some(graph) = graph.transpose()?
            && let Some(newest) = graph.newest()?
        {
            let (from_ms, to_ms) = (outline.at_ms, newest.outline.at_ms);
            let to_ms = graph.path((from_ms, to_ms), &[]).err().unwrap_or(to_ms);
            let goes_on = |it: &&mut Span| it.cluster == base.cluster && from_ms <= it.to_ms;
            match self.spans.last_mut().filter(goes_on) {
                Some(span) => {
                    (span.to_ms, span.bytes) = (to_ms.max(span.to_ms), span.bytes + graph.bytes)
                }
                None => self.spans.push(Span {
                    cluster: base.cluster.clone(),
                    from_ms,
                    to_ms,
                    bytes: graph.bytes,
                }),
            }
            events.extend(newest.events);
            outline = newest.outline;
        }
        if latest.at_ms < outline.at_ms {
            *latest = outline;
        }
        events.retain(|event| !self.events.iter().any(|it| it.repeats(event)));
        self.events.extend(events);
        Ok(())
    }
}
