//! Clients that use lists as queues: they push elements that each have a name of their own, take
//! them off, or move them from one list to the other; by single commands, transactions and scripts.
//!
//! **Each element is taken once, and none is lost.** One that was pushed for certain has been taken
//! by one client, or is there at the end, once; or it was taken by a command of which nobody knows
//! what it did, and that was to take something off. Nothing is ever heard of an element that nobody
//! pushed, and of what was pushed together either all was there or nothing. Nor is a list called
//! empty while something lies in it.
//!
//! In every other run they are sorted sets, whose elements come in between those that are there.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_commands::Reply;
use mds_exec::{Program, Script, Transaction};
use mds_node::api::{Op, Outcome};

use crate::checks::keys::LIST_PREFIX;
use crate::random::Random;
use crate::workloads::crowd::{Answer, Crowd, Turn};
use crate::world::env::Env;
use crate::world::event::ClientEvent;

/// Their numbers begin here: below are the others'.
pub(crate) const FIRST: usize = 20_000;

/// How many there are.
const CLIENTS: usize = 3;

/// Takes from the first list that has something.
const TAKE_FROM_EITHER: &str =
    "return redis.call('LPOP', KEYS[1]) or redis.call('RPOP', KEYS[2]) or false";

/// Moves an element by hand.
const MOVE_BY_HAND: &str = "local element = redis.call('RPOP', KEYS[1])
if element then redis.call('LPUSH', KEYS[2], element) end
return element";

/// Takes the least element of the first sorted set, or the greatest of the second.
const TAKE_LEAST_FROM_EITHER: &str =
    "return redis.call('ZPOPMIN', KEYS[1])[1] or redis.call('ZPOPMAX', KEYS[2])[1] or false";

/// Moves the greatest element of a sorted set by hand.
const MOVE_GREATEST_BY_HAND: &str = "local element = redis.call('ZPOPMAX', KEYS[1])
if element[1] then redis.call('ZADD', KEYS[2], 50, element[1]) end
return element[1]";

/// Has a script go on, once it has done all, for longer than the thread of a core allows.
fn dawdling(script: &str) -> String {
    format!("local said = (function() {script} end)() for _ = 1, 31000 do end return said")
}

/// Scores are below this.
const SCORES: u64 = 100;

/// A command, in its words.
type Words = Vec<Bytes>;

/// What a client is up to.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Deed {
    /// Adds these elements, each to one of the lists.
    Push(Vec<u64>),
    /// Takes so many off, at most, from `list`; from any, if that is none.
    Take { most: usize, list: Option<usize> },
    /// Moves one.
    Move,
    /// Looks at all that is there.
    Look,
}

#[derive(Debug)]
struct Question {
    deed: Deed,
    /// Where an element was pushed that was pushed alone.
    list: usize,
    begun_ns: u64,
    ended_ns: u64,
    heard: Heard,
}

/// What a client knows in the end.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Heard {
    /// Nothing, and it may have happened.
    Nothing,
    /// It has not happened.
    Refused,
    /// It has happened, and had these elements.
    Elements(Vec<u64>),
    /// Something that no such command is answered with.
    Nonsense(String),
}

/// All of them, and what they heard.
pub(crate) struct Lists {
    pub(crate) crowd: Crowd,
    /// They are sorted sets.
    are_sorted: bool,
    questions: Vec<Question>,
    /// The first one only looks from now on.
    is_looking: bool,
}

fn key(list: usize) -> Bytes {
    Bytes::from(format!("{LIST_PREFIX}{list}"))
}

fn words(text: &str) -> Words {
    let words = text.split(' ');
    words.map(|word| Bytes::from(word.to_owned())).collect()
}

/// The elements that an answer has, in order. `Err`: something else.
fn elements(reply: &Reply) -> Result<Vec<u64>, String> {
    let wrong = || format!("{reply:?}");
    match reply {
        // How long the list is now.
        Reply::Integer(_) | Reply::Nil | Reply::NilArray => Ok(Vec::new()),
        // A score.
        Reply::Double(_) => Ok(Vec::new()),
        Reply::Pairs(pairs) => {
            let each = pairs.iter().map(|(element, _)| elements(element));
            let each: Result<Vec<Vec<u64>>, String> = each.collect();
            Ok(each?.concat())
        }
        Reply::Bulk(name) => {
            let name = std::str::from_utf8(name).map_err(|_| wrong())?;
            Ok(vec![name.parse().map_err(|_| wrong())?])
        }
        Reply::Array(replies) => {
            let each = replies.iter().map(elements);
            let each: Result<Vec<Vec<u64>>, String> = each.collect();
            Ok(each?.concat())
        }
        _ => Err(wrong()),
    }
}

fn heard(answer: Answer) -> Heard {
    match answer {
        Answer::None => Heard::Nothing,
        Answer::Refused => Heard::Refused,
        // Too little of its time was left for a script.
        Answer::Is(Outcome::Updated {
            reply: Reply::Error(why),
            ..
        }) if why.contains("was stopped, and wrote nothing") => Heard::Refused,
        Answer::Is(Outcome::Updated { reply, .. }) => match elements(&reply) {
            Ok(elements) => Heard::Elements(elements),
            Err(what) => Heard::Nonsense(what),
        },
        Answer::Is(other) => Heard::Nonsense(format!("{other:?}")),
    }
}

impl Question {
    /// The elements that were taken off or moved, or are there.
    fn elements(&self) -> &[u64] {
        match &self.heard {
            Heard::Elements(elements) => elements,
            _ => &[],
        }
    }

    fn is_answered(&self) -> bool {
        matches!(self.heard, Heard::Elements(_))
    }
}

impl Lists {
    pub(crate) fn new(random: &Random, nodes: usize) -> Lists {
        Lists {
            crowd: Crowd::new(random, "list", FIRST, CLIENTS, nodes),
            are_sorted: random.part("sorted lists", 0).chance(500_000),
            questions: Vec::new(),
            is_looking: false,
        }
    }

    /// Has one of them look at what is left, until it is answered.
    pub(crate) fn look(&mut self, env: &mut Env) {
        self.is_looking = true;
        self.ask(0, env);
    }

    /// Whether it has seen that.
    pub(crate) fn have_looked(&self) -> bool {
        let last = self.questions.last();
        last.is_some_and(|last| last.deed == Deed::Look && last.is_answered())
    }

    /// How many elements clients have taken.
    pub(crate) fn taken(&self) -> usize {
        let takes = |question: &&Question| matches!(question.deed, Deed::Take { .. });
        let taking = self.questions.iter().filter(takes);
        taking.map(|question| question.elements().len()).sum()
    }

    pub(crate) fn on_event(&mut self, client: usize, event: ClientEvent, env: &mut Env) {
        match self.crowd.on_event(client, event, env) {
            Some(Turn::Ask(index)) => self.ask(index, env),
            Some(Turn::Ended(number, answer)) => {
                let question = &mut self.questions[number];
                (question.heard, question.ended_ns) = (heard(answer), env.now_ns);
                env.line(|| format!("list client: #{number} {question:?}"));
                if self.is_looking && !self.have_looked() {
                    self.ask(0, env);
                }
            }
            None => {}
        }
    }

    fn ask(&mut self, index: usize, env: &mut Env) {
        let number = self.questions.len();
        let random = self.crowd.random(index);
        let list = random.index(2);
        let (one, other) = (key(list), key(1 - list));
        let (one, other) = (one.escape_ascii(), other.escape_ascii());
        let side = |random: &mut Random| ["L", "R"][random.index(2)];
        let (near, far) = (side(random), side(random));
        let scores = [random.below(SCORES), random.below(SCORES)];
        let are_sorted = self.are_sorted;
        let push = |side, score, list, element| match are_sorted {
            true => format!("ZADD {list} {score} {element}"),
            false => format!("{side}PUSH {list} {element}"),
        };
        let pop = |side, list| match (are_sorted, side) {
            (true, "L") => format!("ZPOPMIN {list}"),
            (true, _) => format!("ZPOPMAX {list}"),
            (false, _) => format!("{side}POP {list}"),
        };
        let (take_from_either, move_by_hand, range) = match are_sorted {
            true => (TAKE_LEAST_FROM_EITHER, MOVE_GREATEST_BY_HAND, "ZRANGE"),
            false => (TAKE_FROM_EITHER, MOVE_BY_HAND, "LRANGE"),
        };
        // Two elements at most.
        let element = number as u64 * 2;
        let take = |most, list| Deed::Take { most, list };
        let (deed, commands) = match random.below(16) {
            _ if self.is_looking => {
                let commands = vec![
                    format!("{range} {one} 0 -1"),
                    format!("{range} {other} 0 -1"),
                ];
                (Deed::Look, commands)
            }
            0..6 => {
                let command = push(near, scores[0], &one, element);
                (Deed::Push(vec![element]), vec![command])
            }
            6..8 => {
                let next = element + 1;
                let first = push(near, scores[0], &one, element);
                let second = push(far, scores[1], &other, next);
                (Deed::Push(vec![element, next]), vec![first, second])
            }
            8..11 => (take(1, Some(list)), vec![pop(near, &one)]),
            11 => (take(2, Some(list)), vec![pop(near, &one) + " 2"]),
            12 => {
                let commands = vec![pop(near, &one), pop(far, &other)];
                (take(2, None), commands)
            }
            13 => (take(1, None), vec![take_from_either.to_owned()]),
            14 => (Deed::Move, vec![move_by_hand.to_owned()]),
            _ if are_sorted => (Deed::Move, vec![move_by_hand.to_owned()]),
            _ => {
                let ends = [near, far].map(|side| if side == "L" { "LEFT" } else { "RIGHT" });
                let command = format!("LMOVE {one} {other} {} {}", ends[0], ends[1]);
                (Deed::Move, vec![command])
            }
        };
        let keys = vec![key(list), key(1 - list)];
        let program = match &commands[..] {
            [text] if text.contains("redis.call") => {
                let text = if number.is_multiple_of(3) {
                    dawdling(text)
                } else {
                    text.clone()
                };
                let script = Script::new(text.into(), keys.clone(), Vec::new());
                script.expect("a short script without a shebang").into()
            }
            [command] => Program::builtin(words(command)),
            several => {
                let several = several
                    .iter()
                    .map(|command| Program::builtin(words(command)));
                Transaction::new(several.collect(), Vec::new()).into()
            }
        };
        // A command on one list is a vote on one key.
        let is_on_both = commands.len() > 1 || deed == Deed::Move || deed == take(1, None);
        // So is a script at first that has to find the other one by itself.
        let is_unnamed = commands[0].contains("redis.call") && number.is_multiple_of(4);
        let keys = keys
            .into_iter()
            .take(if is_on_both && !is_unnamed { 2 } else { 1 });
        let op = Op::Update {
            keys: keys.collect(),
            program,
        };
        self.crowd.ask(index, number, op, env);
        self.questions.push(Question {
            deed,
            list,
            begun_ns: env.now_ns,
            ended_ns: u64::MAX,
            heard: Heard::Nothing,
        });
    }

    /// What no two lists would have answered, if anything. To be asked when somebody has looked at
    /// what is left.
    pub(crate) fn wrong(&self) -> Option<String> {
        let nonsense = self.questions.iter().find_map(|question| {
            matches!(question.heard, Heard::Nonsense(_))
                .then(|| format!("unexpected reply: {question:?}"))
        });
        nonsense
            .or_else(|| self.invented())
            .or_else(|| self.taken_twice())
            .or_else(|| self.lost())
            .or_else(|| self.called_empty())
    }

    /// The question by which an element was pushed.
    fn push_of(&self, element: u64) -> Option<&Question> {
        let push = self.questions.get(usize::try_from(element / 2).ok()?)?;
        matches!(&push.deed, Deed::Push(elements) if elements.contains(&element)).then_some(push)
    }

    fn invented(&self) -> Option<String> {
        self.questions.iter().find_map(|question| {
            let is_invented = |element: &&u64| {
                self.push_of(**element).is_none_or(|push| {
                    push.heard == Heard::Refused || push.begun_ns > question.ended_ns
                })
            };
            let element = question.elements().iter().find(is_invented)?;
            Some(format!("{element} was never pushed: {question:?}"))
        })
    }

    /// Where each element went: the question that took it, or that found it at the end.
    fn ends(&self) -> impl Iterator<Item = (u64, &Question)> {
        let ends = |question: &&Question| question.deed != Deed::Move;
        let ended = self.questions.iter().filter(ends);
        ended.flat_map(|question| question.elements().iter().map(move |it| (*it, question)))
    }

    fn taken_twice(&self) -> Option<String> {
        let mut ends = BTreeMap::new();
        self.ends().find_map(|(element, question)| {
            let before = ends.insert(element, question)?;
            Some(format!(
                "{element} appeared twice: {before:?}, {question:?}"
            ))
        })
    }

    fn lost(&self) -> Option<String> {
        let seen = self.questions.iter().flat_map(Question::elements);
        let seen: BTreeSet<u64> = seen.copied().collect();
        let ended: BTreeSet<u64> = self.ends().map(|(element, _)| element).collect();
        let pushed = self.questions.iter().filter_map(|question| {
            let Deed::Push(elements) = &question.deed else {
                return None;
            };
            // All of it was there if a part of it was.
            let was_there = question.is_answered() || elements.iter().any(|it| seen.contains(it));
            was_there.then_some(elements)
        });
        let lost: Vec<u64> = pushed
            .flatten()
            .copied()
            .filter(|element| !ended.contains(element))
            .collect();
        let unknown = self.questions.iter().map(|question| match question.deed {
            Deed::Take { most, .. } if question.heard == Heard::Nothing => most,
            _ => 0,
        });
        let unknown: usize = unknown.sum();
        (lost.len() > unknown)
            .then(|| format!("{lost:?} were lost, but only {unknown} pops had an unknown outcome"))
    }

    fn called_empty(&self) -> Option<String> {
        let moves = self.questions.iter().filter(|it| it.deed == Deed::Move);
        // Whatever was moved may have been elsewhere.
        if moves.clone().any(|it| it.heard == Heard::Nothing) {
            return None;
        }
        let moved: BTreeSet<u64> = moves.flat_map(Question::elements).copied().collect();
        let ends: Vec<(u64, &Question)> = self.ends().collect();
        self.questions.iter().find_map(|question| {
            let Deed::Take {
                list: Some(list), ..
            } = question.deed
            else {
                return None;
            };
            let is_empty = question.is_answered() && question.elements().is_empty();
            let lay_there = |(element, end): &&(u64, &Question)| {
                let push = self.push_of(*element).filter(|push| {
                    let is_alone =
                        matches!(&push.deed, Deed::Push(elements) if elements.len() == 1);
                    is_alone && push.list == list && push.is_answered()
                });
                push.is_some_and(|push| push.ended_ns < question.begun_ns)
                    && end.begun_ns > question.ended_ns
                    && !moved.contains(element)
            };
            let (element, _) = ends.iter().filter(|_| is_empty).find(lay_there)?;
            Some(format!("{element} was there the whole time: {question:?}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Questions one after the other: each begins when the one before has ended.
    fn after(questions: Vec<(Deed, Heard)>) -> Option<String> {
        let mut lists = Lists::new(&Random::new(1), 3);
        let questions = questions.into_iter().zip(1..);
        let question = |((deed, heard), at): (_, u64)| Question {
            deed,
            list: 0,
            begun_ns: at * 10,
            ended_ns: at * 10 + 5,
            heard,
        };
        lists.questions = questions.map(question).collect();
        lists.wrong()
    }

    fn push(elements: &[u64]) -> Deed {
        Deed::Push(elements.to_vec())
    }

    fn had(elements: &[u64]) -> Heard {
        Heard::Elements(elements.to_vec())
    }

    const TAKE: Deed = Deed::Take {
        most: 1,
        list: Some(0),
    };

    #[test]
    fn each_element_is_accounted_for() {
        let after_both = |third: (Deed, Heard), left: &[u64]| {
            let pushes = [(push(&[0]), had(&[])), (push(&[2, 3]), Heard::Nothing)];
            let look = (Deed::Look, had(left));
            after(pushes.into_iter().chain([third, look]).collect())
        };
        assert_eq!(after_both((TAKE, had(&[0])), &[]), None);
        assert_eq!(after_both((TAKE, had(&[0])), &[2, 3]), None);
        assert_eq!(after_both((TAKE, Heard::Nothing), &[]), None);
        assert_eq!(after_both((Deed::Move, had(&[0])), &[0]), None);
        for (third, left, why) in [
            ((TAKE, had(&[0])), &[0][..], "appeared twice"),
            ((TAKE, had(&[0])), &[2], "[3] were lost"),
            ((TAKE, Heard::Refused), &[], "[0] were lost"),
            ((Deed::Move, Heard::Nothing), &[], "[0] were lost"),
            ((TAKE, had(&[])), &[0], "the whole time"),
            ((TAKE, had(&[4])), &[0], "never pushed"),
            ((TAKE, Heard::Nonsense(String::new())), &[0], "unexpected"),
        ] {
            let wrong = after_both(third, left).unwrap();
            assert!(wrong.contains(why), "{wrong}");
        }
        let refused = vec![(push(&[0]), Heard::Refused), (Deed::Look, had(&[0]))];
        assert!(after(refused).unwrap().contains("never pushed"));
    }
}
