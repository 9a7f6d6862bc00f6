//! The commands with which a load fills the two trees of a long sorted set, each in its own order.
//!
//! ```text
//! MDS.ZLOADSCORES key score member ...      all members, in the order of their scores
//! MDS.ZLOADMEMBERS key score member ...     then all of them again, in the order of their hashes
//! ```
//!
//! On a set without pages, both are `ZADD`. If the source repeats a member, the first command adds
//! an entry for each of its scores, and the second one keeps only the last.
//!
//! **Invariant**: each member in the index has its entry. An entry lacks its member only while the
//! key is closed, and a load does not end then without deleting the key.

use bytes::Bytes;

use super::{Index, SortedSet, field};
use crate::args::SYNTAX_ERROR;
use crate::call::{Call, Outcome};
use crate::spec::{Spec, commands};
use crate::{Args, Reply};

/// The command that fills the tree of a sorted set's scores.
pub const ZLOAD_SCORES: &str = "MDS.ZLOADSCORES";

/// The command that fills the tree of its members afterwards.
pub const ZLOAD_MEMBERS: &str = "MDS.ZLOADMEMBERS";

impl SortedSet {
    fn load_score(&mut self, member: &Bytes, score: f64) {
        match self.index {
            Index::Tree(_) => drop(self.entries.put((score, member.clone()))),
            _ => self.load_member(member, score),
        }
    }

    fn load_member(&mut self, member: &Bytes, score: f64) {
        match (self.seek(member), &mut self.index) {
            ((None, Some(spot)), Index::Tree(index)) => {
                index.put_at(spot, field(score, member));
            }
            ((old, spot), _) if old != Some(score) => self.set(member, old, spot, score),
            _ => {}
        }
    }
}

fn load(call: &mut Call<'_>, add: fn(&mut SortedSet, &Bytes, f64)) -> Outcome {
    let (pairs, []) = call.rest(2).as_chunks::<2>() else {
        return Err(SYNTAX_ERROR.into());
    };
    let scores = (2..call.len()).step_by(2).map(|index| call.float(index));
    let scores: Vec<f64> = scores.collect::<Result<_, _>>()?;
    let set = call.fill::<SortedSet>(1)?;
    for (score, [_, member]) in scores.into_iter().zip(pairs) {
        add(set, member, score);
    }
    call.changed(1, "zadd");
    Ok(Reply::Ok)
}

pub(crate) const COMMANDS: &[Spec] = commands! { SortedSet:
    "MDS.ZLOADSCORES" -4 [WRITE DENYOOM INTERNAL] key(W)
        => |call| load(call, SortedSet::load_score), "Fills the tree of scores for a load";
    "MDS.ZLOADMEMBERS" -4 [WRITE DENYOOM INTERNAL] key(W)
        => |call| load(call, SortedSet::load_member), "Fills the tree of members for a load";
};
