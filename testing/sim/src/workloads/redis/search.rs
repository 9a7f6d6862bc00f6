//! The search for a serial order of one group's requests.
//!
//! A *position* is a set of requests that have taken effect, and the model's state after them. A
//! request can be next when all that must precede it have taken effect: those that were answered
//! before it was sent, and the earlier ones of its connection (without a sequencer, on one of its
//! keys). The history is correct if a position with all answered requests can be reached (Wing and
//! Gong, 1993).
//!
//! Three rules keep the search small without losing an order:
//!
//! 1. A read that can be next and matches the state is taken at once, since it changes nothing.
//! 2. A position is skipped if the same answered requests led to the same state with a subset of
//!    its unanswered requests.
//! 3. The most advanced positions are tried first, and unanswered requests count against them.

use std::collections::{BinaryHeap, HashMap};
use std::hash::{Hash, Hasher};

use xxhash_rust::xxh3::Xxh3Default;

use super::history::{Ending, Operation};
use super::model::{Rules, State};
use crate::world::connection::Port;

/// A set of requests, one bit each.
type Set = u128;

/// Requests in one history, at most.
pub(super) const OPERATIONS_MAX: usize = Set::BITS as usize;

/// Positions that one search visits, at most.
const POSITIONS_MAX: usize = 50_000;

/// In the order of the search, an unanswered request offsets this many answered ones.
const UNANSWERED_PENALTY: i64 = 6;

/// The result of a search.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    Serializable,
    /// There is no order. These requests could not extend the longest partial order.
    NotSerializable(Vec<String>),
    /// The search reached its limit.
    Undecided,
}

/// Whether the client can be sure that `earlier` took effect before `later`.
fn must_precede(
    earlier: &Operation,
    later: &Operation,
    was_sent_first: bool,
    rules: Rules,
) -> bool {
    let Some(replied_ns) = earlier.replied_ns() else {
        return false;
    };
    let share_key = || {
        let mut keys = earlier.request.keys();
        keys.any(|key| later.request.keys().any(|other| other == key))
    };
    replied_ns < later.sent_ns
        || was_sent_first
            && earlier.connection == later.connection
            && (rules.port == Port::Single || share_key())
}

/// Checks a history of at most [`OPERATIONS_MAX`] requests.
pub(crate) fn check(history: &[Operation], rules: Rules) -> Verdict {
    let may_matter = |operation: &&Operation| match operation.ending {
        Ending::Replied(..) => true,
        Ending::Unknown => !operation.request.is_read(),
        Ending::Refused => false,
    };
    let operations: Vec<&Operation> = history.iter().filter(may_matter).collect();
    assert!(operations.len() <= OPERATIONS_MAX);
    let all = 0..operations.len();
    let set_of = |is_in: &dyn Fn(usize) -> bool| {
        let members = all.clone().filter(|index| is_in(*index));
        members.fold(0, |set: Set, index| set | 1 << index)
    };
    let answered = set_of(&|index| operations[index].replied_ns().is_some());
    let reads = set_of(&|index| operations[index].request.is_read());
    let preceding = |later: usize| {
        set_of(&|earlier| {
            must_precede(
                operations[earlier],
                operations[later],
                earlier < later,
                rules,
            )
        })
    };
    let preceding: Vec<Set> = all.clone().map(preceding).collect();
    let candidates = |done: Set, among: Set| {
        let preceding = &preceding;
        let is_ready = move |index: &usize| preceding[*index] & !done == 0;
        let open = all.clone().filter(move |it| among & !done & 1 << it != 0);
        open.filter(is_ready)
    };

    let mut states = vec![State::default()];
    let mut queue: BinaryHeap<(i64, usize, Set)> = BinaryHeap::from([(0, 0, 0)]);
    let mut seen: HashMap<(Set, u64), Vec<Set>> = HashMap::new();
    let mut furthest: Set = 0;
    while let Some((_, place, mut done)) = queue.pop() {
        let state = std::mem::take(&mut states[place]);
        let matches = |index: &usize| !state.after(operations[*index], rules).is_empty();
        while let Some(read) = candidates(done, reads).find(matches) {
            done |= 1 << read;
        }
        if done & answered == answered {
            return Verdict::Serializable;
        }
        if states.len() > POSITIONS_MAX {
            return Verdict::Undecided;
        }
        if (done & answered).count_ones() > furthest.count_ones() {
            furthest = done & answered;
        }
        for index in candidates(done, !reads) {
            let done = done | 1 << index;
            let (certain, assumed) = (done & answered, done & !answered);
            for next in state.after(operations[index], rules) {
                let mut hasher = Xxh3Default::new();
                next.hash(&mut hasher);
                let others = seen.entry((certain, hasher.finish())).or_default();
                if others.iter().any(|other| other & !assumed == 0) {
                    continue;
                }
                others.push(assumed);
                let rank = i64::from(certain.count_ones())
                    - UNANSWERED_PENALTY * i64::from(assumed.count_ones());
                queue.push((rank, states.len(), done));
                states.push(next);
            }
        }
    }
    let stuck = candidates(furthest, answered).map(|index| operations[index].to_string());
    Verdict::NotSerializable(stuck.collect())
}

#[cfg(test)]
mod tests {
    use super::super::history::{Command, Request};
    use super::super::reply::Reply;
    use super::*;

    const MS: u64 = 1_000_000;

    /// One request a line: connection, time sent and time answered in milliseconds (`?`: never,
    /// `!`: refused), then the commands and the reply in RESP with spaces for line ends.
    fn is_serializable(lines: &[&str]) -> bool {
        let operation = |line: &&str| {
            let (request, reply) = line.split_once(" -> ").unwrap_or((line, ""));
            let words: Vec<&str> = request.splitn(4, ' ').collect();
            let commands = |text: &str| text.split("; ").map(|it| Command(it.into())).collect();
            let request = match words[3].split_once(' ').unwrap() {
                ("WATCH", key) => Request::Watch(key.to_owned()),
                ("MULTI", rest) => Request::Transaction(commands(rest), None),
                ("WATCHED", rest) => Request::Transaction(commands(rest), Some("{k}".into())),
                _ => Request::Single(Command(words[3].to_owned())),
            };
            let reply = format!("{reply} ").replace(' ', "\r\n");
            let ending = match words[2] {
                "?" => Ending::Unknown,
                "!" => Ending::Refused,
                ms => {
                    let (reply, _) = Reply::parse(reply.as_bytes()).unwrap();
                    Ending::Replied(reply, ms.parse::<u64>().unwrap() * MS)
                }
            };
            Operation {
                connection: words[0].parse().unwrap(),
                request,
                sent_ns: words[1].parse::<u64>().unwrap() * MS,
                ending,
            }
        };
        let rules = Rules {
            port: Port::Single,
            clock_error_ns: 5 * MS,
            may_lack_space: false,
        };
        let history: Vec<Operation> = lines.iter().map(operation).collect();
        check(&history, rules) == Verdict::Serializable
    }

    #[test]
    fn only_one_connection_orders_concurrent_requests() {
        let (first, read) = ("1 0 5 SET {k} a -> +OK", "3 6 7 GET {k} -> +a");
        assert!(is_serializable(&[first, "2 1 5 SET {k} b -> +OK", read]));
        assert!(!is_serializable(&[first, "1 1 5 SET {k} b -> +OK", read]));
        let (new, old) = ("2 1 3 GET {k} -> +a", "2 1 3 GET {k} -> $-1");
        assert!(is_serializable(&[first, old, new]));
        assert!(!is_serializable(&[first, new, old]));
    }

    #[test]
    fn a_request_without_a_reply_takes_effect_at_most_once_and_a_refused_one_never() {
        for (ending, length, is_allowed) in [
            ("?", 0, true),
            ("?", 1, true),
            ("?", 2, false),
            ("!", 0, true),
            ("!", 1, false),
        ] {
            let push = format!("1 0 {ending} MULTI SET {{k}} a; RPUSH {{l}} a");
            let read = format!("2 8 9 LLEN {{l}} -> :{length}");
            assert_eq!(
                is_serializable(&[&push, &read]),
                is_allowed,
                "{push} {read}"
            );
        }
    }

    #[test]
    fn write_skew_and_a_missed_watch_are_found() {
        let one = "1 0 5 MULTI GET {x}; SET {y} 1 -> *2 $-1 +OK";
        let other = |seen| format!("2 0 5 MULTI GET {{y}}; SET {{x}} 1 -> *2 {seen} +OK");
        assert!(is_serializable(&[one, &other("+1")]));
        assert!(!is_serializable(&[one, &other("$-1")]));

        let (watch, write) = ("1 0 1 WATCH {k} -> +OK", "2 2 3 SET {k} a -> +OK");
        let (done, aborted) = (
            "1 4 5 WATCHED SET {k} b -> *1 +OK",
            "1 4 5 WATCHED SET {k} b -> *-1",
        );
        assert!(is_serializable(&[watch, done]));
        assert!(is_serializable(&[watch, write, aborted]));
        assert!(!is_serializable(&[watch, write, done]));
        assert!(!is_serializable(&[watch, aborted, "2 6 7 GET {k} -> +b"]));
    }

    #[test]
    fn a_field_expires_alone_unless_it_is_written_again() {
        let start = [
            "1 0 1 HSET {k} f0 a f1 b -> :2",
            "1 2 3 HPEXPIRE {k} 100 FIELDS 1 f0 -> *1 :1",
        ];
        for (then, is_allowed) in [
            ("1 50 51 HLEN {k} -> :2", true),
            ("1 50 51 HLEN {k} -> :1", false),
            ("1 150 151 HLEN {k} -> :1", true),
            ("1 150 151 HLEN {k} -> :2", false),
            ("1 150 151 HLEN {k} -> :0", false),
        ] {
            assert_eq!(
                is_serializable(&[start[0], start[1], then]),
                is_allowed,
                "{then}"
            );
        }
        let (write, read) = ("1 4 5 HSET {k} f0 c -> :0", "1 150 151 HLEN {k} -> :1");
        assert!(!is_serializable(&[start[0], start[1], write, read]));
    }

    #[test]
    fn a_key_expires_within_the_error_of_the_clocks() {
        for (at, reply, is_allowed) in [
            (50, "+a", true),
            (50, "$-1", false),
            (100, "+a", true),
            (100, "$-1", true),
            (150, "+a", false),
            (150, "$-1", true),
        ] {
            let read = format!("2 {at} {} GET {{k}} -> {reply}", at + 1);
            let history = ["1 0 1 SET {k} a PX 100 -> +OK", &read];
            assert_eq!(is_serializable(&history), is_allowed, "{read}");
        }
    }
}
