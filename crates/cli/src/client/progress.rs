//! Following a change of the ring to its end: whom it waits for, and how much there is left to
//! copy.
//!
//! The asked node knows the stage and who is waited for; how far a copying node is, only that node
//! knows, so it is asked too. On a terminal there is one line that lives; else a line is printed
//! at first, and then every few seconds if something has changed.
//!
//! The time left is the partitions left by the rate that was watched here: keys are spread by hash,
//! so partitions are about alike. It is not said before enough was watched, and not of
//! verification, which waits for epochs to be closed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget};
use mds_bench::live_line;
use mds_http::bodies::{BlockerBody, CopyingBody, TransitionBody};
use mds_units::size_text;

use super::ring::fate_in;
use super::{Call, Client};
use crate::output::{self, Failure};

/// Pause between two looks at a change that is waited for.
const LOOK_PAUSE: Duration = Duration::from_millis(250);

/// A change that is waited for may be out of sight for this long, as when the asked node is
/// restarted.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// A copying node is asked how far it is at most this often.
const FIGURES_PAUSE: Duration = Duration::from_secs(1);

/// How long it may take to say so: a look must not hang on one node.
const FIGURES_PATIENCE: Duration = Duration::from_secs(2);

/// Without a terminal, a new line is printed at most this often.
const LINE_PAUSE: Duration = Duration::from_secs(5);

/// How long members that are up may take to acknowledge the ring that a change has led to.
const ACKNOWLEDGE_PATIENCE: Duration = Duration::from_secs(10);

/// How long copying is watched, at least, before the time left is told.
const WATCHED_MIN: Duration = Duration::from_secs(2);

/// How many partitions are copied while it is watched, at least, before the time left is told.
const WATCHED_PARTITIONS_MIN: u64 = 8;

/// Asks those that copy how far they are.
pub(crate) fn ask_blockers(client: &Client, now: &mut TransitionBody) {
    for blocker in &mut now.blocked_by {
        if is_to_ask(blocker) {
            blocker.copying = copying_of(client, &blocker.http);
        }
    }
}

fn is_to_ask(blocker: &BlockerBody) -> bool {
    blocker.waits_for == "ready"
        && blocker.alive
        && blocker.copying.is_none()
        && !blocker.http.is_empty()
}

fn copying_of(client: &Client, addr: &str) -> Option<CopyingBody> {
    let call = Call::get("/v1/transition").timeout(FIGURES_PATIENCE);
    // Who does not answer is waited for all the same.
    let reply = client.call_at(addr, &call).ok()?;
    let body: TransitionBody = reply.json().ok()?;
    body.copying
}

/// The ring after a change that has `ended`, once all members that are up have acknowledged it.
/// They do within moments; one that does not is still among those that block.
pub(crate) fn acknowledged(client: &Client, ended: TransitionBody) -> TransitionBody {
    let (began, mut now) = (Instant::now(), ended);
    while now.stage == "stable"
        && now.blocked_by.iter().any(|blocker| blocker.alive)
        && began.elapsed() < ACKNOWLEDGE_PATIENCE
    {
        std::thread::sleep(LOOK_PAUSE);
        // With several addresses, the node that answers may lag.
        match client.get::<TransitionBody>("/v1/transition") {
            Ok(later) if later.version >= now.version => now = later,
            _ => {}
        }
    }
    now
}

/// Waits for the end of a change.
pub struct Waiting<'a> {
    client: &'a Client,
    request: &'a str,
    began: Instant,
    teller: Teller,
    /// What copying nodes said last, by id.
    watched: BTreeMap<String, Watched>,
}

/// What one copying node said.
struct Watched {
    /// When, since the waiting began.
    at: Duration,
    copying: Option<CopyingBody>,
    pace: Option<Pace>,
}

impl<'a> Waiting<'a> {
    /// Of the request of this name. `tells`: a person wants to see what happens.
    pub fn new(client: &'a Client, request: &'a str, tells: bool) -> Waiting<'a> {
        let line = live_line();
        line.set_draw_target(ProgressDrawTarget::stdout());
        let manner = match (tells, line.is_hidden()) {
            (false, _) => Manner::Silent,
            (true, false) => Manner::Live(line),
            (true, true) => Manner::Lines,
        };
        Waiting {
            client,
            request,
            began: Instant::now(),
            teller: Teller::new(manner),
            watched: BTreeMap::new(),
        }
    }

    /// Waits until the change has finished, or for so long at most. One that was called off is a
    /// failure.
    pub fn until_ended(mut self, patience: Option<Duration>) -> Result<TransitionBody, Failure> {
        let mut seen = Instant::now();
        loop {
            match self.client.get::<TransitionBody>("/v1/transition") {
                Ok(mut now) => {
                    seen = Instant::now();
                    match fate_in(&now, self.request) {
                        Some("finished") => return Ok(now),
                        Some("aborted") => {
                            return Err(Failure::unavailable(
                                "the ring change was aborted; the ring is unchanged",
                            ));
                        }
                        _ => self.tell(&mut now)?,
                    }
                }
                Err(failure) if seen.elapsed() > SILENCE_MAX => return Err(failure),
                Err(_) => {}
            }
            if patience.is_some_and(|patience| self.began.elapsed() > patience) {
                return Err(Failure::unavailable(format!(
                    "the ring change has not finished after {} s and continues in the background: \
                     see `mydatastore transition`. Last status: {}",
                    self.began.elapsed().as_secs(),
                    self.teller.told
                )));
            }
            std::thread::sleep(LOOK_PAUSE);
        }
    }

    fn tell(&mut self, now: &mut TransitionBody) -> Result<(), Failure> {
        self.watch(now);
        let left_s = |blocker: &BlockerBody| {
            let watched = self.watched.get(&blocker.id)?;
            let left = blocker.copying?.left;
            watched.pace?.left_s(watched.at, left)
        };
        self.teller.tell(progress(now, &left_s))
    }

    /// Asks those that copy how far they are, not too often.
    fn watch(&mut self, now: &mut TransitionBody) {
        self.watched
            .retain(|id, _| now.blocked_by.iter().any(|blocker| blocker.id == *id));
        for blocker in &mut now.blocked_by {
            if blocker.waits_for != "ready" || !blocker.alive {
                continue;
            }
            let known = self.watched.get(&blocker.id);
            let elapsed = self.began.elapsed();
            let is_fresh = known.is_some_and(|known| elapsed - known.at < FIGURES_PAUSE);
            let pace = known.and_then(|known| known.pace);
            if is_fresh {
                blocker.copying = known.and_then(|known| known.copying);
                continue;
            }
            if is_to_ask(blocker) {
                blocker.copying = copying_of(self.client, &blocker.http);
            }
            let at = self.began.elapsed();
            let pace = blocker
                .copying
                .map(|copying| Pace::watched(pace, at, copying.left));
            let watched = Watched {
                at,
                copying: blocker.copying,
                pace,
            };
            self.watched.insert(blocker.id.clone(), watched);
        }
    }
}

/// What is left was so much at that time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Pace {
    at: Duration,
    left: u64,
}

impl Pace {
    /// The pace from here on: the one before, unless there is more to do than there was then.
    fn watched(before: Option<Pace>, at: Duration, left: u64) -> Pace {
        match before {
            Some(before) if left <= before.left => before,
            _ => Pace { at, left },
        }
    }

    /// Seconds until nothing is left, if that can be told.
    fn left_s(self, now: Duration, left: u64) -> Option<u64> {
        let (elapsed, done) = (now.saturating_sub(self.at), self.left.saturating_sub(left));
        if elapsed < WATCHED_MIN || done < WATCHED_PARTITIONS_MIN || left == 0 {
            return None;
        }
        let left_ms = elapsed.as_millis() * u128::from(left) / u128::from(done);
        Some(u64::try_from(left_ms / 1_000).unwrap_or(u64::MAX))
    }
}

/// One line about a change. `left_s` gives the seconds that a blocker still copies.
fn progress(now: &TransitionBody, left_s: &dyn Fn(&BlockerBody) -> Option<u64>) -> String {
    let in_words = |blocker: &BlockerBody| {
        let name = match blocker.name.is_empty() {
            true => &blocker.id,
            false => &blocker.name,
        };
        match (blocker.alive, blocker.waits_for.as_str()) {
            (true, "ack") => name.clone(),
            (true, _) => format!("{name} ({})", missing(blocker, left_s(blocker))),
            (false, _) => format!("{name}, which is dead ({})", because(blocker)),
        }
    };
    let stage = format!("ring version {}: {}", now.version, now.stage);
    let blockers: Vec<String> = now.blocked_by.iter().map(in_words).collect();
    match now.blocked_by.iter().all(|blocker| blocker.alive) {
        true if blockers.is_empty() => stage,
        true => format!("{stage}, waiting for {}", blockers.join(", ")),
        false => format!("{stage}, blocked by {}", blockers.join("; ")),
    }
}

fn because(blocker: &BlockerBody) -> &'static str {
    match blocker.waits_for.as_str() {
        "ready" => "copying and verifying",
        _ => "yet to acknowledge",
    }
}

/// What a blocker has not done yet, with figures as far as they are known.
pub(crate) fn missing(blocker: &BlockerBody, left_s: Option<u64>) -> String {
    let Some(copying) = blocker.copying.filter(|_| blocker.waits_for == "ready") else {
        return because(blocker).to_owned();
    };
    if copying.is_paused {
        return "paused near its disk reserve: free space there, or abort the change".to_owned();
    }
    if copying.left > 0 {
        let progress = mds_health::CopyProgress {
            bytes: copying.bytes,
            bytes_left: copying.bytes_left,
            seconds_left: copying.seconds_left.or(left_s),
            ..Default::default()
        };
        return format!(
            "copying: {} of {} partitions left, {progress}",
            copying.left, copying.partitions
        );
    }
    match (copying.unverified, copying.bytes) {
        (0, _) => because(blocker).to_owned(),
        (unverified, 0) => format!("verifying: {unverified} partitions left"),
        (unverified, bytes) => format!(
            "verifying: {unverified} partitions left, {} copied",
            size_text(bytes)
        ),
    }
}

/// How somebody is told.
enum Manner {
    Silent,
    /// One line, written over.
    Live(ProgressBar),
    /// Lines that stay.
    Lines,
}

/// Tells what has changed, and not what has not.
struct Teller {
    manner: Manner,
    /// What was told last.
    told: String,
    at: Option<Instant>,
}

impl Teller {
    fn new(manner: Manner) -> Teller {
        Teller {
            manner,
            told: String::new(),
            at: None,
        }
    }

    fn tell(&mut self, words: String) -> Result<(), Failure> {
        let since = self.at.map_or(Duration::MAX, |at| at.elapsed());
        if !self.is_due(&words, since) {
            return Ok(());
        }
        match &self.manner {
            Manner::Silent => {}
            Manner::Live(line) => line.set_message(words.clone()),
            Manner::Lines => output::line(&words)?,
        }
        self.at = Some(Instant::now());
        self.told = words;
        Ok(())
    }

    /// Whether these words are to be told now, `since` after something was told last.
    fn is_due(&self, words: &str, since: Duration) -> bool {
        let is_too_soon = matches!(self.manner, Manner::Lines) && since < LINE_PAUSE;
        self.told != words && !is_too_soon
    }
}

impl Drop for Teller {
    /// The last state stays on the screen.
    fn drop(&mut self) {
        if let Manner::Live(line) = &self.manner
            && self.at.is_some()
        {
            line.finish_and_clear();
            // A closed standard output leaves nobody to tell.
            let _ = output::line(&self.told);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copying(left: u64) -> TransitionBody {
        TransitionBody {
            version: 7,
            stage: "stream".to_owned(),
            blocked_by: vec![BlockerBody {
                name: "node-4".to_owned(),
                waits_for: "ready".to_owned(),
                alive: true,
                copying: Some(CopyingBody {
                    partitions: 192,
                    left,
                    unverified: 12,
                    records: 5,
                    bytes: 3 << 20,
                    ..CopyingBody::default()
                }),
                ..BlockerBody::default()
            }],
            ..TransitionBody::default()
        }
    }

    #[test]
    fn progress_names_whom_it_waits_for_and_what_is_left() {
        let now = copying(120);
        assert_eq!(
            progress(&now, &|_| Some(130)),
            "ring version 7: stream, waiting for node-4 (copying: 120 of 192 partitions left, \
             3.0 MiB done, about 2 min remaining)"
        );
        assert_eq!(
            progress(&copying(0), &|_| None),
            "ring version 7: stream, waiting for node-4 (verifying: 12 partitions left, 3.0 MiB \
            copied)"
        );
        let mut dead = copying(1);
        dead.blocked_by[0].alive = false;
        dead.blocked_by[0].waits_for = "ack".to_owned();
        assert_eq!(
            progress(&dead, &|_| None),
            "ring version 7: stream, blocked by node-4, which is dead (yet to acknowledge)"
        );
    }

    #[test]
    fn no_time_left_is_told_before_enough_was_watched() {
        let at = Duration::from_secs;
        let pace = Pace::watched(None, at(1), 100);
        assert_eq!(pace, Pace::watched(Some(pace), at(9), 60));
        assert_eq!(pace.left_s(at(2), 50), None, "too short");
        assert_eq!(pace.left_s(at(60), 93), None, "too little");
        assert_eq!(pace.left_s(at(11), 50), Some(10));
        assert_eq!(pace.left_s(at(11), 0), None);
        let anew = Pace::watched(Some(pace), at(20), 101);
        assert_eq!(anew.left, 101, "it began again");
    }

    #[test]
    fn lines_wait_for_a_pause_and_a_live_line_does_not() {
        let told = |manner| {
            let mut teller = Teller::new(manner);
            teller.told = "a 1".to_owned();
            teller
        };
        let soon = Duration::from_secs(1);
        let lines = told(Manner::Lines);
        assert!(!lines.is_due("b 1", soon));
        assert!(!lines.is_due("a 1", LINE_PAUSE));
        assert!(lines.is_due("a 2", LINE_PAUSE));
        let live = told(Manner::Live(ProgressBar::hidden()));
        assert!(!live.is_due("a 1", soon));
        assert!(live.is_due("b 1", soon));
    }
}
