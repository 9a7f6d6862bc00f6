//! Finding the latest flush by the IDs that the backups have recorded. Nothing here does I/O.
//!
//! **Invariants**
//!
//! 1. Flushes are one command exactly if they have one ID, however far apart their times are. A
//!    flush of the Cluster port is always a command of its own.
//! 2. No wall clock decides which command is the latest, or which instant is before it. Commands
//!    are in the order of their hybrid timestamps, and each event names its instant.
//! 3. The flush of a database in a backup from below feature level 15 has no ID. It is offered, but
//!    never chosen.

use std::collections::BTreeSet;

use mds_transfer::{Keyspace, keyspace_name};
use mds_types::Hlc;
use mds_types::flush::{FlushCommand, FlushScope};

use super::before_flush::{Flush, Found, NAMED_APART, SERIES_MS_MAX, gap_around};
use super::choose::Chooser;
use super::events::{Event, EventKind, LastFlush};
use super::lineage::{Instant, Seen};
use super::time::utc;
use super::wish::{Alternative, Refusal};

/// Besides the flushes that it is about, a refusal offers this many earlier ones.
const EARLIER_OFFERS_MAX: usize = 3;

const WITHOUT_ID: &str = "the latest flush was made by an older release, which has not recorded \
                          whether it was part of a FLUSHALL. Choose an instant with --at";

/// The events of one command, in the order in which they were seen. There is at least one.
struct Parts<'e>(Vec<&'e Seen>);

impl Parts<'_> {
    fn first(&self) -> &Seen {
        self.0[0]
    }

    fn events(&self) -> impl Iterator<Item = &Event> {
        self.0.iter().map(|seen| &seen.event)
    }

    fn command(&self) -> Option<FlushCommand> {
        self.first().event.command()
    }

    /// Whether it is unknown which other flushes were the same command.
    fn lacks_id(&self) -> bool {
        self.command().is_none() && !self.covers(None)
    }

    fn is_flushall(&self) -> bool {
        self.command()
            .is_some_and(|command| command.scope == FlushScope::All)
    }

    /// Whether it has flushed a keyspace, with keys or without.
    fn covers(&self, keyspace: Keyspace) -> bool {
        keyspace.is_some() && self.is_flushall()
            || self.events().any(|event| event.database == keyspace)
    }

    /// The hybrid timestamp of its last part.
    fn stamp(&self) -> u64 {
        let stamp_of = |event: &Event| match event.flush {
            Some(flush) => flush.stamp,
            None => Hlc::from_physical_us(event.time_ms().saturating_mul(1_000)).0,
        };
        self.events().map(stamp_of).max().unwrap_or_default()
    }

    fn is_in_series_with(&self, later: &Parts<'_>) -> bool {
        Hlc(later.stamp().abs_diff(self.stamp())).physical_us() / 1_000 <= SERIES_MS_MAX
    }

    /// Whether this is a `FLUSHALL` that had not reached a database of `later` at the instant
    /// before that. The keys that `later` seems to have deleted there may be due to either.
    fn overlaps(&self, later: &Parts<'_>) -> bool {
        let was_reached = |previous: LastFlush| {
            previous.command() == self.command() || previous.stamp > self.stamp()
        };
        let was_pending = |event: &Event| {
            event.database.is_some() && !event.previous_flush.is_some_and(was_reached)
        };
        self.is_flushall() && self.is_in_series_with(later) && later.events().any(was_pending)
    }

    fn summary(&self) -> Flush {
        let Seen {
            era, event: first, ..
        } = self.first();
        let last = self.events().last().unwrap_or(first);
        let keyspaces = BTreeSet::from_iter(self.events().map(|event| event.database));
        Flush {
            era: *era,
            before_ms: first.before_ms,
            // The Cluster port has only a hybrid timestamp, which may be ahead of the wall clock.
            flushed_ms: first.time_ms().min(first.at_ms),
            seen_ms: last.at_ms,
            keys: self
                .events()
                .map(|event| event.keys[0])
                .fold(0, u64::saturating_add),
            is_flushall: self.is_flushall(),
            keyspaces: keyspaces.into_iter().collect(),
        }
    }
}

/// The commands behind the flushes among these events, the latest last.
fn commands(events: &[Seen]) -> Vec<Parts<'_>> {
    let mut commands = Vec::<Parts<'_>>::new();
    for seen in events
        .iter()
        .filter(|seen| seen.event.kind == EventKind::Flush)
    {
        let known = seen.event.command().and_then(|command| {
            commands
                .iter()
                .rposition(|parts| parts.command() == Some(command))
        });
        match known {
            Some(index) => commands[index].0.push(seen),
            None => commands.push(Parts(vec![seen])),
        }
    }
    commands.sort_by_key(Parts::stamp);
    commands
}

/// Whether this is the latest flush among these events.
pub(super) fn is_latest(events: &[Seen], flush: LastFlush) -> bool {
    commands(events).last().is_some_and(|latest| {
        let summary = latest.summary();
        match flush.command() {
            Some(command) => latest.command() == Some(command),
            None => (summary.flushed_ms..=summary.seen_ms).contains(&flush.time_ms()),
        }
    })
}

impl<'a> Chooser<'a> {
    /// The latest flush, if there is any.
    pub(super) fn look_up_flush(&self, events: &[Seen]) -> Option<Found<'a>> {
        let mut earlier = commands(events);
        let mut latest = earlier.pop()?;
        let lacks_id = latest.lacks_id();
        let before = self.lineage.instant_before(latest.first())?;
        // Databases that need the same instant are restored together if the user has named them,
        // and are offered together if their flushes have no ID.
        let joins = |other: &mut Parts<'_>| {
            let is_wanted = !self.wish.keyspaces.is_empty() || lacks_id && other.lacks_id();
            is_wanted && self.follows(other.first(), before)
        };
        while let Some(other) = earlier.pop_if(joins) {
            latest.0.extend(other.0);
        }
        earlier.reverse();
        let mut doubt = lacks_id
            .then(|| Refusal::from(WITHOUT_ID.to_owned()))
            .or_else(|| self.hidden_flush(events, &latest))
            .or_else(|| self.rival_flush(&earlier, &latest))
            .or_else(|| self.outage(&latest, before));
        if let Some(refusal) = &mut doubt {
            let recent = [&latest]
                .into_iter()
                .chain(earlier.iter().take(EARLIER_OFFERS_MAX));
            for offer in recent.filter_map(|parts| self.offer_for(parts)) {
                if !refusal.alternatives.contains(&offer) {
                    refusal.alternatives.push(offer);
                }
            }
        }
        let previous = earlier
            .first()
            .filter(|previous| previous.is_in_series_with(&latest))
            .filter(|previous| !self.follows(previous.first(), before));
        Some(Found {
            flush: latest.summary(),
            before,
            previous_ms: previous.map(|previous| previous.summary().flushed_ms),
            left_out: self.left_out(&latest, before),
            doubt,
        })
    }

    fn offer_for(&self, parts: &Parts<'_>) -> Option<Alternative> {
        Some(self.offer(
            &parts.summary(),
            self.lineage.instant_before(parts.first())?,
        ))
    }

    /// Whether this is the last instant before an event.
    fn follows(&self, seen: &Seen, instant: Instant<'_>) -> bool {
        let before = self.lineage.instant_before(seen);
        before.is_some_and(|before| before.name() == instant.name())
    }

    /// The other keyspaces that were emptied by this command, or just after the same instant.
    fn left_out(&self, latest: &Parts<'_>, before: Instant<'_>) -> Vec<Keyspace> {
        let mut events = self.lineage.events(self.present());
        events.retain(|seen| {
            let event = &seen.event;
            let is_part = event.command().is_some() && event.command() == latest.command();
            let is_beside = event.kind == EventKind::Flush && self.follows(seen, before);
            (is_part || is_beside) && latest.events().all(|part| part.database != event.database)
        });
        let keyspaces = BTreeSet::from_iter(events.iter().map(|seen| seen.event.database));
        keyspaces.into_iter().collect()
    }

    /// A flush that is no event, because its keyspace was empty or closed at the instant before it.
    fn hidden_flush(&self, events: &[Seen], latest: &Parts<'_>) -> Option<Refusal> {
        let flush = latest.summary();
        let matters = |&(keyspace, last): &(Keyspace, LastFlush)| {
            let is_restored = flush.keyspaces.contains(&keyspace);
            let was_closed = gap_around(events, keyspace, last.time_ms()).is_some();
            let is_part = match keyspace {
                Some(_) => last.record.is_some() && last.command() == latest.command(),
                // A Cluster client sends the command to each node.
                None => latest.events().any(|event| {
                    event.database.is_none() && last.time_ms() <= event.at_ms.max(event.time_ms())
                }),
            };
            if is_part {
                return was_closed && !is_restored;
            }
            let is_repetition = flush.keyspaces == [keyspace]
                || flush.is_flushall && last.scope() == Some(FlushScope::All);
            let is_harmless = is_repetition && !was_closed && self.was_followed(keyspace, last);
            last.stamp > latest.stamp() && !is_harmless
        };
        let flushes = self.newest_outline()?.last_flushes(&self.wish.keyspaces);
        let (keyspace, last) = flushes
            .into_iter()
            .filter(matters)
            .max_by_key(|(_, last)| last.stamp)?;
        let name = keyspace_name(keyspace);
        let time = utc(last.time_ms());
        let unknown = "and no backup shows what that has deleted";
        let why = match last.scope() {
            Some(FlushScope::Load) => format!(
                "after the latest flush, a restore or an import has replaced {name}, at {time}. \
                 If that has printed a command with --undo, the command takes it back"
            ),
            Some(FlushScope::All) => format!("there was a FLUSHALL at {time}, {unknown} in {name}"),
            Some(FlushScope::Database) | None => format!("{name} was flushed at {time}, {unknown}"),
        };
        let mut alternatives = Vec::from_iter(self.offer_for(latest));
        alternatives.extend(
            gap_around(events, keyspace, last.time_ms()).and_then(|gap| self.before_gap(gap)),
        );
        Some(Refusal { why, alternatives })
    }

    /// Whether a continuous backup has the second before this flush.
    fn was_followed(&self, keyspace: Keyspace, flush: LastFlush) -> bool {
        let is_in_whole_chain = self.lineage.entries.iter().any(|(_, entry)| {
            entry.holes.is_empty()
                && entry.base.last_flush(keyspace) != Some(flush)
                && entry.last.last_flush(keyspace) == Some(flush)
        });
        let mut instants = self.lineage.candidates(flush.time_ms());
        is_in_whole_chain || instants.any(|instant| self.has_second(instant, flush.time_ms()))
    }

    /// An earlier command that the user may mean. The latest of `earlier` is first.
    fn rival_flush(&self, earlier: &[Parts<'_>], latest: &Parts<'_>) -> Option<Refusal> {
        let refusal = |why: &str, rival: &Parts<'_>| {
            Some(Refusal {
                why: why.to_owned(),
                alternatives: Vec::from_iter(self.offer_for(rival)),
            })
        };
        if let Some(flushall) = earlier.iter().rfind(|other| other.overlaps(latest)) {
            let why = "no instant lies between the end of an earlier FLUSHALL and the latest flush";
            return refusal(why, &Parts([&flushall.0[..], &latest.0].concat()));
        }
        let flush = latest.summary();
        let is_covered = |event: &Event| latest.covers(event.database);
        let of_series = earlier
            .iter()
            .filter(|other| other.is_in_series_with(latest));
        let of_same_keyspace = earlier.iter().find(|other| other.events().any(is_covered));
        let mut rivals = of_series.chain(of_same_keyspace);
        if let Some(larger) = rivals.find(|other| other.summary().is_far_larger_than(&flush)) {
            return refusal(&flush.far_fewer_keys(&larger.summary()), larger);
        }
        let apart = earlier.iter().find(|other| !other.events().all(is_covered));
        refusal(
            NAMED_APART,
            apart.filter(|_| !self.wish.keyspaces.is_empty())?,
        )
    }

    /// A continuous backup was not running just before the flush.
    fn outage(&self, latest: &Parts<'_>, before: Instant<'_>) -> Option<Refusal> {
        let entry = before.entry;
        let Flush {
            before_ms,
            flushed_ms,
            ..
        } = latest.summary();
        let has_ended = before_ms >= entry.last.at_ms;
        let is_in_hole = entry
            .holes
            .iter()
            .any(|&(from_ms, to_ms)| (from_ms..to_ms).contains(&before_ms));
        if !entry.is_continuous()
            || !has_ended && !is_in_hole
            || flushed_ms.abs_diff(before_ms) <= entry.slack_ms()
        {
            return None;
        }
        if flushed_ms < before_ms {
            let why = "the continuous backup was interrupted before the flush, and the clock was \
                       set back, so the age of its last instant is unknown";
            return Some(why.to_owned().into());
        }
        let is_at_end = has_ended && self.has_second(before, flushed_ms);
        (!is_at_end).then(|| self.lacks(before, flushed_ms).why.into())
    }
}
