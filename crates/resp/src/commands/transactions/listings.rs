//! `DBSIZE`, `KEYS` and `SCAN` in a transaction of a database.
//!
//! Only a script can count and list keys within a step of the sequencer, and it has limits that a
//! deferred command lacks. So they become scripts only beside commands that need one step.
//!
//! **Invariant**: a write or a flush follows one of them only if that is part of the atomic step.

use std::borrow::Cow;

use mds_commands::Args;
use mds_exec::{Program, Script};

use super::Queue;
use crate::commands::{Call, scripts};
use crate::connection::space::Space;
use crate::pipeline::deferred::DeferredStep;

/// No write can follow more deferred ones than this.
const LISTINGS_MAX: usize = 64;

/// A deferred `DBSIZE`, `KEYS` or `SCAN`, with the script that can take its place.
#[derive(Clone, Debug)]
pub(super) struct QueuedListing {
    place: usize,
    space: Space,
    name: &'static str,
    script: Program,
}

impl Queue {
    /// Whether [`Queue::put_listing`] can take another. `space`: that of the connection.
    pub(super) fn takes_listing(&self, space: Space) -> bool {
        self.selected.unwrap_or(space) != Space::Cluster
            && self.flushing.is_none()
            && self.listings.len() < LISTINGS_MAX
    }

    pub(super) fn put_listing(
        &mut self,
        call: &Call<'_>,
        name: &'static str,
    ) -> Result<(), Cow<'static, str>> {
        let space = self.selected.unwrap_or(call.conn.space);
        let text = format!("return redis.call('{name}', unpack(ARGV))");
        let arguments = (1..call.len()).map(|index| call.command.share(index));
        let script = Script::new(text.into(), Vec::new(), arguments.collect())?.read_only();
        let needs = script.needs();
        let script = scripts::with_needs(call, script, needs);
        if self.space == Some(space) && self.flushes.is_empty() {
            return self.put_script(space, name, Ok(script));
        }
        let place = self.len();
        self.defer(DeferredStep::Command(call.command.clone()))?;
        self.listings.push(QueuedListing {
            place,
            space,
            name,
            script: script.into(),
        });
        Ok(())
    }

    /// Moves the deferred ones into the atomic step, because a write is about to follow.
    pub(super) fn order_listings(&mut self) {
        let listings = std::mem::take(&mut self.listings);
        if self.is_broken {
            return;
        }
        for listing in listings {
            if *self.space.get_or_insert(listing.space) != listing.space {
                self.looking = Some(listing.name);
                continue;
            }
            let deferred_before = self.deferred.partition_point(|(at, _)| *at < listing.place);
            self.deferred.remove(deferred_before);
            let index = listing.place - deferred_before;
            let later = self.scripts.split_off(&index);
            let moved = later.into_iter().map(|(at, name)| (at + 1, name));
            self.scripts.extend(moved.chain([(index, listing.name)]));
            self.commands.insert(index, listing.script);
        }
    }
}
