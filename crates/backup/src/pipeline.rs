//! Reads a snapshot and stores files on two more threads, while the caller compresses.
//!
//! **Invariants**
//!
//! 1. A thread starts with its first request, so a small delta needs none.
//! 2. No request is running when [`pipelined`] returns.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::{self, Scope};

use bytes::Bytes;
use mds_transfer::cut::{Cut, Cuts, Pending, Query, Source, Wanted};
use mds_transfer::{Error, Page, Result};
use mds_types::changes::ChangePage;

use crate::format::{Repository, Store};

use crate::{Location, Snapshots};

/// The requests that wait behind the running one.
const QUEUED_MAX: usize = 1;

/// Runs work that copies from a cluster to a location.
pub fn pipelined<T>(
    snapshots: &Snapshots<'_>,
    location: &Location,
    work: impl FnOnce(&dyn Cuts, &Repository<'_>) -> T,
) -> T {
    thread::scope(|scope| {
        let repository = Repository {
            store: &Background::new(scope, location.store()),
            ..location.repository()
        };
        work(&Background::new(scope, snapshots), &repository)
    })
}

type Job<'scope> = Box<dyn FnOnce() + Send + 'scope>;

/// A cluster or a store whose pending requests run on a thread.
struct Background<'scope, 'env, I: ?Sized> {
    scope: &'scope Scope<'scope, 'env>,
    inner: &'scope I,
    /// `None` within if the system has refused a thread.
    jobs: OnceCell<Option<SyncSender<Job<'scope>>>>,
}

impl<'scope, 'env, I: Sync + ?Sized> Background<'scope, 'env, I> {
    fn new(scope: &'scope Scope<'scope, 'env>, inner: &'scope I) -> Self {
        Background {
            scope,
            inner,
            jobs: OnceCell::new(),
        }
    }

    fn spawn(&self) -> Option<SyncSender<Job<'scope>>> {
        let (jobs, queue) = sync_channel::<Job<'scope>>(QUEUED_MAX);
        let serve = move || queue.into_iter().for_each(|job| job());
        thread::Builder::new()
            .spawn_scoped(self.scope, serve)
            .ok()?;
        Some(jobs)
    }

    fn start<T: Send + 'scope>(
        &self,
        request: impl FnOnce(&I) -> Result<T> + Send + 'scope,
    ) -> Pending<'scope, T> {
        let inner = self.inner;
        let Some(jobs) = self.jobs.get_or_init(|| self.spawn()) else {
            return Box::new(move || request(inner));
        };
        let (reply, result) = sync_channel(1);
        // If the thread has ended, `reply` is dropped with the job.
        let _ = jobs.send(Box::new(move || drop(reply.send(request(inner)))));
        let ended = |_| Error::Unavailable("a thread of the backup has ended".to_owned());
        Box::new(move || result.recv().map_err(ended)?)
    }
}

impl<I: Cuts + Sync> Cuts for Background<'_, '_, I> {
    fn start_changes(&self, queries: Vec<Query>) -> Pending<'_, Vec<Option<ChangePage>>> {
        self.start(move |cuts| cuts.changes(&queries))
    }

    fn source(&self) -> Result<Source> {
        self.inner.source()
    }

    fn take(&self, wanted: &Wanted) -> Result<Cut> {
        self.inner.take(wanted)
    }

    fn page(&self, token: &str, after: Option<Bytes>) -> Result<Option<Page>> {
        self.inner.page(token, after)
    }

    fn changes(&self, queries: &[Query]) -> Result<Vec<Option<ChangePage>>> {
        self.inner.changes(queries)
    }

    fn release(&self, id: &str) {
        self.inner.release(id);
    }
}

impl<I: Store + Sync + ?Sized> Store for Background<'_, '_, I> {
    fn start_put_all(&self, files: Vec<(String, Vec<Bytes>)>) -> Pending<'_, ()> {
        self.start(move |store| store.put_all(files))
    }

    fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<()> {
        self.inner.put(name, parts)
    }

    fn put_all(&self, files: Vec<(String, Vec<Bytes>)>) -> Result<()> {
        self.inner.put_all(files)
    }

    fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        self.inner.get(name, range)
    }

    fn get_all(&self, parts: &[(String, Range<u64>)]) -> Result<Vec<Option<Bytes>>> {
        self.inner.get_all(parts)
    }

    fn list(&self, folder: &str) -> Result<BTreeMap<String, u64>> {
        self.inner.list(folder)
    }

    fn folders(&self, folder: &str) -> Result<BTreeSet<String>> {
        self.inner.folders(folder)
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.inner.delete(name)
    }

    fn delete_all(&self, names: &[String]) -> Result<()> {
        self.inner.delete_all(names)
    }

    fn place(&self, name: &str) -> String {
        self.inner.place(name)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn a_request_runs_before_it_is_awaited_and_an_abandoned_one_does_not_block_the_next() {
        let barrier = Barrier::new(2);
        thread::scope(|scope| {
            let background = Background::new(scope, &barrier);
            drop(background.start(|_| Ok(())));
            let pending = background.start(|barrier| {
                barrier.wait();
                Err::<(), _>(Error::Ended)
            });
            barrier.wait();
            assert_eq!(pending(), Err(Error::Ended));
        });
    }
}
