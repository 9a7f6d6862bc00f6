//! Choosing the instant that answers a wish. Nothing here does I/O.
//!
//! **Invariants**
//!
//! 1. The instant belongs to the target's own lineage if that has ever had data, unless the user
//!    names another. Among foreign lineages none is guessed.
//! 2. A choice without a doubt has the state that was asked for. The exception is a scheduled
//!    backup or a base whose deltas have expired, which stands for the time until the next.
//! 3. Each alternative of a refusal leads to the instant that it describes.
//! 4. Pruning never turns a wish for one lineage into a choice of another.

use mds_types::planted;
use mds_units::duration_text;

use super::catalog::{AHEAD_MS_MAX, Catalog};
use super::chain::CLOCK_BACK_MS_MAX;
use super::lineage::{Instant, Lineage, Seen, latest};
use super::time::utc;
use super::wish::{Alternative, Choice, Refusal, Which, Wish};

const UNDER_ANOTHER_CLOCK: &str = "an earlier instant whose clock showed";

/// People know only roughly when a cluster was lost. So its last instant stands for this much
/// longer than others do.
const LOST_MS_MAX: u64 = 5_000;

/// A restore deletes its keys at most this long after the delta that has them.
const CLOSED_MS_MAX: u64 = 3 * 60 * 1_000;

/// A cluster with fewer keys than this part of an earlier one is not taken for its successor.
const SUCCESSOR_PART: u64 = 2;

/// A refusal offers at most this many backups with doubtful times.
const MISDATED_OFFERS_MAX: usize = 8;

/// Chooses an instant.
///
/// # Errors
/// The location has no such instant, or it is unclear which cluster is meant.
pub fn choose(catalog: &Catalog, wish: &Wish) -> Result<Choice, Refusal> {
    if let Which::Named(name) = &wish.which {
        return named(catalog, wish, name);
    }
    if catalog.entries.is_empty() {
        // Opening it says what is wrong.
        let newest = catalog.unreadable.last();
        let newest = newest.ok_or_else(|| format!("{} has no backup", catalog.place))?;
        return Ok(Choice {
            name: newest.id.clone(),
            ..Choice::default()
        });
    }
    let chooser = Chooser::new(catalog, wish)?;
    match wish.which {
        Which::At(at_ms) => chooser.at(at_ms),
        Which::BeforeFlush => chooser.before_flush(),
        Which::Undo(at_ms) => chooser.undo(at_ms),
        Which::Latest | Which::Named(_) => chooser.latest(),
    }
}

/// If the newest chain of a cluster ends before `at_ms`, the time by which its next delta is due.
/// Only that delta shows that nothing has changed: the follower may be storing somewhere else.
pub fn delta_due_ms(catalog: &Catalog, cluster: &str, at_ms: u64) -> Option<u64> {
    let mut entries = catalog.entries.iter().rev();
    let chain = entries.find(|entry| entry.is_continuous() && entry.cluster() == cluster)?;
    let has_second = at_ms <= chain.last_ms().saturating_add(chain.slack_ms());
    chain.next_due_ms.filter(|_| !has_second)
}

fn named(catalog: &Catalog, wish: &Wish, name: &str) -> Result<Choice, Refusal> {
    let (start, instant) = name.split_at(name.find('@').unwrap_or(name.len()));
    let id = catalog.find(start)?;
    let entry = catalog.entries.iter().find(|entry| entry.id() == id);
    if let (Some(entry), Some(cluster)) = (entry, &wish.cluster)
        && !entry.cluster().starts_with(cluster)
    {
        return Err(format!("backup {id} belongs to cluster {}", entry.cluster()).into());
    }
    Ok(Choice {
        name: format!("{id}{instant}"),
        ..Choice::default()
    })
}

/// The lineage that a wish refers to.
pub(super) fn lineage_for<'a>(catalog: &'a Catalog, wish: &Wish) -> Result<Lineage<'a>, Refusal> {
    let place = &catalog.place;
    let mut lineages = catalog.lineages();
    if let Some(start) = &wish.cluster {
        let (mut named, others): (Vec<_>, Vec<_>) = lineages
            .into_iter()
            .partition(|lineage| lineage.cluster().starts_with(start));
        return match named.len() {
            1 => Ok(named.remove(0)),
            0 => Err(which_cluster(
                format!("{place} has no backup of cluster `{start}`"),
                &others,
                wish,
            )),
            _ => Err(which_cluster(
                format!("several clusters begin with `{start}`"),
                &named,
                wish,
            )),
        };
    }
    // A node that has lost its disk and started again has a new, empty cluster.
    if lineages.iter().any(Lineage::has_had_data) {
        lineages.retain(Lineage::has_had_data);
    }
    let own = wish.target.as_ref().map(|target| &target.cluster[..]);
    let own = own.filter(|_| !planted!(RestoreCrossesLineages));
    if let Some(index) = lineages
        .iter()
        .position(|lineage| Some(lineage.cluster()) == own)
    {
        return Ok(lineages.remove(index));
    }
    if let Which::At(at_ms) = wish.which {
        let had_begun = |lineage: &Lineage<'_>| {
            lineage.last_until(at_ms).is_some() || lineage.began_ms() <= at_ms
        };
        if lineages.iter().any(had_begun) {
            lineages.retain(had_begun);
        } else {
            lineages.truncate(1);
        }
    }
    let newest = lineages.pop();
    let newest = newest.ok_or_else(|| format!("{place} has no backup"))?;
    if lineages.iter().all(|earlier| succeeds(&newest, earlier)) || planted!(RestoreCrossesLineages)
    {
        return Ok(newest);
    }
    lineages.push(newest);
    let why = format!("{place} has the backups of {} clusters", lineages.len());
    Err(which_cluster(why, &lineages, wish))
}

/// Whether a cluster has taken the place of an earlier one, as after a restore or a `reform`.
fn succeeds(later: &Lineage<'_>, earlier: &Lineage<'_>) -> bool {
    let first = later.pruned_first().unwrap_or(later.oldest().id());
    // An ID has whole seconds.
    let began_ms = later.began_ms() + later.pruned_first().map_or(0, |_| 1_000);
    let has_ended = earlier.entries.iter().all(|(_, entry)| {
        entry.id() < first && (!entry.has_deltas() || entry.last_ms() <= began_ms)
    });
    has_ended && later.most_keys() >= earlier.most_keys().div_ceil(SUCCESSOR_PART)
}

fn which_cluster(why: String, lineages: &[Lineage<'_>], wish: &Wish) -> Refusal {
    let alternatives = lineages.iter().rev();
    Refusal {
        why,
        alternatives: alternatives
            .map(|lineage| of_cluster(lineage, wish))
            .collect(),
    }
}

/// The same wish for another cluster.
fn of_cluster(lineage: &Lineage<'_>, wish: &Wish) -> Alternative {
    let last = lineage.last_until(u64::MAX);
    Alternative {
        what: format!(
            "cluster {}, backed up from {} to {} with up to {} keys",
            lineage.cluster(),
            utc(lineage.oldest().base.at_ms),
            utc(last.map_or(0, |instant| instant.at_ms)),
            lineage.most_keys()
        ),
        which: wish.which.clone(),
        cluster: Some(lineage.cluster().to_owned()),
        keyspaces: Vec::new(),
    }
}

/// Answers a wish within one lineage.
pub(super) struct Chooser<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) wish: &'a Wish,
    pub(super) lineage: Lineage<'a>,
}

impl<'a> Chooser<'a> {
    pub(super) fn new(catalog: &'a Catalog, wish: &'a Wish) -> Result<Chooser<'a>, Refusal> {
        let lineage = lineage_for(catalog, wish)?;
        Ok(Chooser {
            catalog,
            wish,
            lineage,
        })
    }

    /// Whether the target is the cluster of this lineage.
    pub(super) fn is_own(&self) -> bool {
        let target = self.wish.target.as_ref();
        target.is_some_and(|target| target.cluster == self.lineage.cluster())
    }

    /// See [`Opened::larger_cluster`](super::Opened::larger_cluster).
    pub(super) fn larger_cluster(&self) -> Option<Alternative> {
        let others = self.catalog.lineages().into_iter();
        let largest = others.max_by_key(Lineage::most_keys)?;
        let is_larger = self.lineage.most_keys() < largest.most_keys().div_ceil(SUCCESSOR_PART);
        is_larger.then(|| of_cluster(&largest, self.wish))
    }

    fn horizon_ms(&self) -> u64 {
        self.wish.now_ms.saturating_add(AHEAD_MS_MAX)
    }

    /// Asks for an instant by its time if that is unambiguous, and otherwise by its name.
    pub(super) fn alternative(&self, what: &str, instant: Instant<'_>) -> Alternative {
        let found = self.lineage.last_until(instant.at_ms);
        let is_found = found.is_some_and(|found| found.name() == instant.name());
        let is_plain = is_found
            && instant.at_ms <= self.wish.now_ms
            && self.unreadable_between(instant, instant.at_ms).is_none();
        let has_others = self.catalog.entries.len() > self.lineage.entries.len();
        Alternative {
            what: format!("{what}, {}", utc(instant.at_ms)),
            which: if is_plain {
                Which::At(instant.at_ms)
            } else {
                Which::Named(instant.name())
            },
            cluster: (is_plain && has_others).then(|| self.lineage.cluster().to_owned()),
            keyspaces: Vec::new(),
        }
    }

    /// A backup that cannot be read, and may have a later instant up to this time.
    pub(super) fn unreadable_between(&self, chosen: Instant<'_>, until_ms: u64) -> Option<&'a str> {
        let mut backups = self.catalog.unreadable.iter().rev();
        let rival = backups.find(|backup| {
            let is_newer = *backup.id > *chosen.entry.id();
            // The time in an ID is that of another clock, so it says nothing about an older one.
            let mut times = backup.instants.iter().skip(usize::from(!is_newer));
            times.any(|ms| *ms <= until_ms && (is_newer || *ms > chosen.at_ms))
        });
        rival.map(|backup| &backup.id[..])
    }

    /// If a backup that cannot be read may be the right one, opening it says what is wrong.
    fn choice(&self, instant: Instant<'_>, until_ms: u64, doubt: Option<Refusal>) -> Choice {
        let Some(id) = self.unreadable_between(instant, until_ms) else {
            return Choice {
                name: instant.name(),
                doubt,
                ..Choice::default()
            };
        };
        Choice {
            name: id.to_owned(),
            doubt: Some(Refusal {
                why: format!("backup {id} cannot be read"),
                alternatives: vec![self.alternative("the last instant before it", instant)],
            }),
            ..Choice::default()
        }
    }

    fn latest(&self) -> Result<Choice, Refusal> {
        let last = self.lineage.last_until(u64::MAX);
        let last = last.ok_or_else(|| format!("{} has no backup", self.catalog.place))?;
        let doubt = if last.at_ms > self.horizon_ms() {
            Some(self.in_future(last))
        } else if last.entry.is_continuous() && self.is_own() {
            let mut why = "this is the continuous backup of this cluster, so the newest instant \
                           may have its latest changes too. Choose one with --at or --before-flush"
                .to_owned();
            if let Some(unreadable) = self.catalog.unreadable.last() {
                why += &format!(". Another backup cannot be read: {}", unreadable.error);
            }
            let mut alternatives = self.of_other_clusters(u64::MAX);
            alternatives.push(self.alternative("the newest instant", last));
            Some(Refusal { why, alternatives })
        } else {
            None
        };
        Ok(self.choice(last, u64::MAX, doubt))
    }

    fn in_future(&self, instant: Instant<'_>) -> Refusal {
        let earlier = self.lineage.last_until(self.horizon_ms());
        let earlier = earlier.map(|earlier| self.alternative("the last one until now", earlier));
        let mut alternatives = vec![self.alternative("that instant", instant)];
        alternatives.extend(earlier);
        Refusal {
            why: format!(
                "the instant {} is {} in the future: the clock of the cluster was wrong, or that \
                 of this machine is",
                utc(instant.at_ms),
                duration_text(instant.at_ms - self.wish.now_ms)
            ),
            alternatives,
        }
    }

    /// The same wish for each other cluster that had begun by this time.
    fn of_other_clusters(&self, at_ms: u64) -> Vec<Alternative> {
        let mut others = self.catalog.lineages();
        others.retain(|other| {
            other.cluster() != self.lineage.cluster()
                && other.has_had_data()
                && other.last_until(at_ms).is_some()
        });
        which_cluster(String::new(), &others, self.wish).alternatives
    }

    fn at(&self, at_ms: u64) -> Result<Choice, Refusal> {
        let Some(last) = self.lineage.last_until(at_ms) else {
            return Err(self.nothing_as_old(at_ms));
        };
        // Chains overlap, and one may have the second that the other lacks.
        let same_era = self.lineage.candidates(at_ms);
        let same_era = same_era.filter(|other| other.era == last.era);
        let exact = latest(same_era.filter(|other| self.has_second(*other, at_ms)));
        let (chosen, doubt) = match exact {
            Some(_) if !last.entry.is_continuous() || self.has_second(last, at_ms) => (last, None),
            Some(exact) => (exact, None),
            None if !last.entry.is_continuous() || self.is_before_deltas(last, at_ms) => {
                let doubt = self.disputed(last, at_ms);
                let doubt = doubt.or_else(|| self.stored_later(last, at_ms));
                (last, doubt.or_else(|| self.misdated_successor(last, at_ms)))
            }
            None => (last, Some(self.lacks(last, at_ms))),
        };
        Ok(Choice {
            asked_ms: Some(at_ms),
            ..self.choice(chosen, at_ms, doubt)
        })
    }

    /// Whether a time lies between two bases, and before the oldest delta. `last` is its instant.
    fn is_before_deltas(&self, last: Instant<'_>, at_ms: u64) -> bool {
        let entries = || self.lineage.entries.iter().map(|(_, entry)| entry);
        let has_successor =
            entries().any(|entry| entry.is_continuous() && entry.id() > last.entry.id());
        // The deltas before a loss outlast later ones.
        let events = self.lineage.events(None);
        let may_be_spared = |id: &str| {
            let mut losses = events
                .iter()
                .filter(|seen| seen.event.lost_keys().is_some());
            losses.any(|seen| seen.backup == id)
        };
        let follows_deltas = entries().any(|entry| {
            entry.has_deltas() && entry.last_ms() <= at_ms && !may_be_spared(entry.id())
        });
        !last.entry.has_deltas() && has_successor && !follows_deltas
    }

    fn nothing_as_old(&self, at_ms: u64) -> Refusal {
        let first = self.lineage.bases()[0];
        let unreadable = self.catalog.unreadable.iter();
        let mut alternatives = self.of_other_clusters(at_ms);
        alternatives.push(self.alternative("the first instant", first));
        let mut why = format!(
            "{} has nothing as old as {} of cluster {}: it begins at {}",
            self.catalog.place,
            utc(at_ms),
            self.lineage.cluster(),
            utc(first.at_ms)
        );
        if let Some(older) = unreadable
            .rev()
            .find(|backup| *backup.id < *first.entry.id())
        {
            why += &format!(". An older backup cannot be read: {}", older.error);
        }
        Refusal { why, alternatives }
    }

    /// Whether the last instant of a chain before a time has the cluster's state at that time.
    pub(super) fn has_second(&self, instant: Instant<'_>, at_ms: u64) -> bool {
        let entry = instant.entry;
        if !entry.is_continuous() {
            return false;
        }
        let unchanged_until_ms = if instant.at_ms < entry.last_ms() {
            let mut holes = entry.holes.iter();
            let hole = holes.find(|(_, to_ms)| at_ms < *to_ms);
            hole.map_or(at_ms, |(from_ms, _)| instant.at_ms.max(*from_ms))
        } else {
            self.end_of(instant)
        };
        at_ms <= unchanged_until_ms.saturating_add(entry.slack_ms()) || planted!(OutageLooksIdle)
    }

    /// The time up to which the last instant of a chain stands for the cluster.
    fn end_of(&self, last: Instant<'_>) -> u64 {
        let mut entries = self.lineage.entries.iter().rev();
        let newest_chain = entries.find(|(_, entry)| entry.is_continuous());
        if newest_chain.is_none_or(|(_, entry)| entry.id() != last.entry.id()) {
            return last.at_ms;
        }
        if self.is_own() {
            return last.at_ms;
        }
        last.at_ms.saturating_add(LOST_MS_MAX)
    }

    /// Instants that were taken earlier than `chosen`, but whose times are closer to the asked one.
    fn under_another_clock(&self, chosen: Instant<'_>, at_ms: u64) -> Option<Alternative> {
        let others = self.lineage.candidates(at_ms);
        let closer = others.filter(|other| other.at_ms > chosen.at_ms);
        let closest = closer.max_by_key(|other| other.at_ms)?;
        Some(self.alternative(UNDER_ANOTHER_CLOCK, closest))
    }

    fn disputed(&self, chosen: Instant<'_>, at_ms: u64) -> Option<Refusal> {
        // `backup list` shows this time in a span that an earlier clock has labelled.
        let mut others = self.lineage.candidates(at_ms);
        let listed = others.find(|other| other.era != chosen.era && self.has_second(*other, at_ms));
        let listed = listed.map(|other| self.alternative(UNDER_ANOTHER_CLOCK, other));
        let other = self.under_another_clock(chosen, at_ms).or(listed)?;
        Some(Refusal {
            why: format!(
                "the cluster's clock was set back, so two backups may be the last one up to {}",
                utc(at_ms)
            ),
            alternatives: vec![self.alternative("the later backup", chosen), other],
        })
    }

    /// A scheduled backup was taken after `at_ms`, by the clock of the machine that has stored it.
    fn stored_later(&self, chosen: Instant<'_>, at_ms: u64) -> Option<Refusal> {
        let is_later = |base: &Instant<'_>| {
            let is_ahead = |ms: u64| ms > at_ms && ms > base.at_ms.saturating_add(AHEAD_MS_MAX);
            base.entry.ancestry.stored_ms.is_some_and(is_ahead)
        };
        if at_ms == chosen.at_ms || !is_later(&chosen) {
            return None;
        }
        let earlier = self
            .lineage
            .candidates(at_ms)
            .filter(|other| other.entry.id() < chosen.entry.id() && !is_later(other));
        let earlier = latest(earlier).map(|other| self.alternative("an earlier backup", other));
        let mut alternatives = Vec::from_iter(earlier);
        alternatives.push(self.alternative("the last backup by its time", chosen));
        Some(Refusal {
            why: format!(
                "the clocks disagree on when backup {} was taken, so it may have been after {}",
                chosen.entry.id(),
                utc(at_ms)
            ),
            alternatives,
        })
    }

    /// The next backups, if their times are contradicted: they may have been taken by `at_ms`.
    fn misdated_successor(&self, chosen: Instant<'_>, at_ms: u64) -> Option<Refusal> {
        if at_ms == chosen.at_ms {
            return None;
        }
        let mut later = self.lineage.bases();
        later.retain(|base| base.entry.id() > chosen.entry.id());
        let is_misdated = |&(index, base): &(usize, &Instant<'_>)| {
            let is_ahead_of = |other_ms: u64| base.at_ms > other_ms.saturating_add(AHEAD_MS_MAX);
            let stored_ms = base.entry.ancestry.stored_ms.filter(|ms| *ms <= at_ms);
            let is_overtaken = later[index..]
                .iter()
                .any(|next| base.at_ms > next.at_ms.saturating_add(CLOCK_BACK_MS_MAX));
            is_overtaken || is_ahead_of(self.wish.now_ms) || stored_ms.is_some_and(is_ahead_of)
        };
        let misdated = later.iter().enumerate().take_while(is_misdated);
        let offers = misdated.take(MISDATED_OFFERS_MAX);
        let offers = offers.map(|(_, base)| Alternative {
            which: Which::Named(base.name()),
            cluster: None,
            ..self.alternative("a later backup whose clock showed", *base)
        });
        let mut alternatives = Vec::from_iter(offers);
        if alternatives.is_empty() {
            return None;
        }
        alternatives.push(self.alternative("the last backup by its time", chosen));
        Some(Refusal {
            why: format!(
                "the clocks disagree on when backup {} was taken, so it may have been before {}. \
                 `mydatastore backup list` shows the order of the backups",
                later[0].entry.id(),
                utc(at_ms)
            ),
            alternatives,
        })
    }

    pub(super) fn lacks(&self, before: Instant<'_>, at_ms: u64) -> Refusal {
        let mut alternatives = vec![self.alternative("the last instant before", before)];
        alternatives.extend(self.under_another_clock(before, at_ms));
        Refusal {
            why: format!(
                "the continuous backup lacks {}: its last instant before that is {} older. \
                 `mydatastore backup list` shows the seconds that it has",
                utc(at_ms),
                duration_text(at_ms - before.at_ms)
            ),
            alternatives,
        }
    }

    /// The events in the keyspaces of the wish.
    pub(super) fn events(&self) -> Vec<Seen> {
        let mut events = self.lineage.events(self.present());
        let wanted = &self.wish.keyspaces;
        events.retain(|seen| wanted.is_empty() || wanted.contains(&seen.event.database));
        events
    }

    /// The last instant of an era up to a time.
    pub(super) fn last_of_era(&self, era: u32, at_ms: u64) -> Option<Instant<'a>> {
        let candidates = self.lineage.candidates(at_ms);
        let of_era = candidates.filter(|instant| instant.era == era);
        of_era.max_by_key(|instant| instant.at_ms)
    }

    fn undo(&self, at_ms: u64) -> Result<Choice, Refusal> {
        let is_meant = |instant: &Instant<'_>| {
            instant.has_closed_keys() && at_ms - instant.at_ms <= CLOSED_MS_MAX
        };
        let closed = self.lineage.candidates(at_ms).filter(is_meant);
        let closed = closed.max_by_key(|instant| instant.at_ms).ok_or_else(|| {
            let place = &self.catalog.place;
            format!(
                "{place} lacks the keys that a restore had closed at {}",
                utc(at_ms)
            )
        })?;
        Ok(Choice {
            name: closed.name(),
            ..Choice::default()
        })
    }
}
