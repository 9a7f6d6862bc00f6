//! `backup history`: the instants at which one key has changed, from the newest back.
//!
//! A merged delta that lacks the key rules out all deltas within it. So the search reads a few
//! dozen files for each chain and change, however many deltas there are.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_transfer::{Error, Keyspace, Result, bad_input, stored_key};
use mds_types::Record;
use mds_types::slot::partition_of;

use super::choose::lineage_for;
use super::delta::{Delta, Edge};
use super::graph::Graph;
use super::layers::Layers;
use super::{Catalog, Contents, Host, Manifest, Repository, Wish};

/// Calls `visit` with the first instant of each value that a key has had, and of each deletion,
/// until that returns false. A time in which its keyspace was closed counts as a deletion.
/// `cluster` is the beginning of the ID of the cluster that is meant.
///
/// # Errors
/// The location has failed or is damaged, it is unclear which cluster is meant, or `visit` has
/// failed.
pub fn history(
    repository: &Repository<'_>,
    host: &dyn Host,
    cluster: Option<String>,
    (keyspace, name): (Keyspace, &Bytes),
    mut visit: impl FnMut(&Manifest, &Contents<'_>) -> Result<bool>,
) -> Result<()> {
    let mut show = |at: &Manifest| visit(at, &Contents::open(repository, at)?);
    // The earliest instant so far with the value that is not shown yet.
    let mut later: Option<(Manifest, Option<Record>)> = None;
    let catalog = Catalog::read(repository, host)?;
    for backup in &catalog.unreadable {
        match &backup.error {
            Error::Archived(why) => host.note(&format!("{why}; this backup is left out")),
            error => return Err(error.clone()),
        }
    }
    let wish = Wish {
        cluster,
        ..Wish::default()
    };
    let lineage = lineage_for(&catalog, &wish).map_err(|refusal| {
        let clusters = refusal.alternatives.iter();
        let clusters = clusters.map(|other| format!("\n  {}", other.what));
        let clusters = String::from_iter(clusters);
        Error::Refused(format!(
            "{}: name one with --cluster{clusters}",
            refusal.why
        ))
    })?;
    let mut bases = Vec::<(u32, &str, u64)>::new();
    for &(era, entry) in lineage.entries.iter().rev() {
        // A chain has more instants than the backups that were taken beside it.
        let is_within = |(later_era, _, ended_ms): &mut (u32, &str, u64)| {
            entry.has_deltas() && *later_era == era && *ended_ms < entry.last_ms()
        };
        while bases.pop_if(is_within).is_some() {}
        bases.push((era, entry.id(), entry.last_ms()));
    }
    // The era and the first instant of the base that was searched last.
    let mut searched_from = None;
    for (done, &(era, id, _)) in (0..).zip(&bases) {
        let until_ms = match searched_from {
            Some((later_era, from_ms)) if later_era == era => from_ms,
            _ => u64::MAX,
        };
        let base = repository.manifest(id)?;
        let mut search = Search {
            repository,
            graph: Graph::list(repository, id)?,
            key: stored_key(keyspace, name),
            partition_count: base.partition_count(),
            seen: BTreeMap::new(),
        };
        let from_ms = base.instant_ms();
        let mut to_ms = Some(search.graph.last_until(until_ms).unwrap_or(from_ms));
        while let Some(end_ms) = to_ms {
            host.progress("searching", (done, bases.len() as u64), "backups")?;
            let written = search.last_write(&search.path((from_ms, end_ms))?)?;
            let path = search
                .path((from_ms, written.map_or(from_ms, |it| it.1)))?
                .into_iter();
            let deltas = path.map(|edge| Ok(search.look_at(edge)?.0.clone()));
            let at = base.clone().with(deltas.collect::<Result<_>>()?);
            let record = Contents::open(repository, &at)?.key(keyspace, name)?;
            if let Some((changed_at, _)) = later.take().filter(|(_, it)| *it != record)
                && !show(&changed_at)?
            {
                return Ok(());
            }
            (later, to_ms) = (Some((at, record)), written.map(|it| it.0));
        }
        searched_from = Some((era, from_ms));
    }
    match later {
        Some((first_at, Some(_))) => show(&first_at).map(drop),
        _ => Ok(()),
    }
}

struct Search<'a> {
    repository: &'a Repository<'a>,
    graph: Graph<'a>,
    key: Bytes,
    partition_count: u16,
    /// The deltas that were read, and whether each has the key.
    seen: BTreeMap<Edge, (Delta, bool)>,
}

impl Search<'_> {
    fn path(&self, edge: Edge) -> Result<Vec<Edge>> {
        let path = self.graph.path(edge, &[]);
        path.or_else(|last| {
            bad_input(format!(
                "the delta after {} is missing",
                super::time::utc(last)
            ))
        })
    }

    fn look_at(&mut self, edge: Edge) -> Result<&(Delta, bool)> {
        if !self.seen.contains_key(&edge) {
            let delta = self.graph.delta(edge)?;
            let mut layers = Layers::of_deltas(self.repository, std::slice::from_ref(&delta));
            layers.enter(partition_of(&self.key, self.partition_count).0, &[]);
            let has_key = layers.layer_of(&self.key)?.is_some();
            self.seen.insert(edge, (delta, has_key));
        }
        Ok(&self.seen[&edge])
    }

    /// The shortest delta within a path that has the key's last write.
    fn last_write(&mut self, path: &[Edge]) -> Result<Option<Edge>> {
        for &edge in path.iter().rev() {
            if self.look_at(edge)?.1 {
                let within = self.graph.path(edge, &[edge]).unwrap_or_default();
                return Ok(self.last_write(&within)?.or(Some(edge)));
            }
        }
        Ok(None)
    }
}
