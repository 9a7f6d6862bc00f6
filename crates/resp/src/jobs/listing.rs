//! Scripts that call `KEYS` or `SCAN`: each pattern is listed when the script has asked for it, and
//! the script begins anew ([`Listings`]). Only its last run has any effect.

use bytes::Bytes;
use mds_commands::Reply;
use mds_exec::{Listings, Script};
use mds_node::api::{Now, Op, Outcome, RequestError};

use super::{Walk, WalkKind, failed, unexpected};
use crate::answer::Answer;
use crate::commands::{each_once, idle_key};

/// Patterns that one script may ask for: each is a walk through its database.
const PATTERNS_MAX: usize = 64;

/// One such script.
#[derive(Debug)]
pub(crate) struct Listing {
    script: Script,
    listings: Listings,
    patterns: usize,
    /// The pattern that is being listed.
    walk: Option<(Bytes, Walk)>,
    /// How many replicas have the result of a vote, at least.
    replicas: u8,
    answer: Answer,
}

impl Listing {
    pub(crate) fn new(script: Script, replicas: u8) -> Listing {
        Listing {
            script,
            listings: Listings::default(),
            patterns: 0,
            walk: None,
            replicas,
            answer: Answer::Reply(Reply::Nil),
        }
    }

    pub(super) fn start(&mut self, now: Now, wanted: &mut Vec<(u32, Op)>) {
        let keys = match self.script.keys() {
            [] => vec![idle_key(now)],
            keys => each_once(keys.to_vec()),
        };
        let script = self.script.clone().with_listings(self.listings.clone());
        let program = script.into();
        wanted.push((0, Op::Update { keys, program }));
    }

    pub(super) fn on_done(
        &mut self,
        now: Now,
        result: Result<Outcome, RequestError>,
        wanted: &mut Vec<(u32, Op)>,
    ) {
        let Some((pattern, mut walk)) = self.walk.take() else {
            return self.on_ran(result, wanted);
        };
        walk.on_done(0, result, wanted);
        if !wanted.is_empty() {
            self.walk = Some((pattern, walk));
            return;
        }
        match walk.into_keys() {
            Ok(keys) => {
                self.listings.add(pattern, keys);
                self.start(now, wanted);
            }
            Err(error) => self.answer = Answer::Reply(error),
        }
    }

    fn on_ran(&mut self, result: Result<Outcome, RequestError>, wanted: &mut Vec<(u32, Op)>) {
        let Ok(Outcome::Updated { reply, .. }) = result else {
            let error = result.err().unwrap_or_else(unexpected);
            self.answer = Answer::Written(failed(&error), 0);
            return;
        };
        match Listings::wanted_by(&reply) {
            None => self.answer = Answer::Written(reply, self.replicas),
            Some(_) if self.patterns == PATTERNS_MAX => {
                let why = format!("ERR a script can list keys by at most {PATTERNS_MAX} patterns");
                self.answer = Answer::Reply(Reply::Error(why.into()));
            }
            Some(pattern) => {
                self.patterns += 1;
                // A database has one partition.
                let mut walk = Walk::new(WalkKind::Keys(pattern.clone()), 0, 1);
                walk.start(wanted);
                self.walk = Some((pattern, walk));
            }
        }
    }

    pub(super) fn finish(self) -> Answer {
        self.answer
    }
}
