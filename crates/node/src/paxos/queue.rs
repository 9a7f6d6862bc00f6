//! The queue of commands that wait for rounds.
//!
//! A node runs one round on a key at a time. Commands that arrive meanwhile wait in the key's line,
//! and form the batch of the next round. A command on several keys takes each of them as it becomes
//! free, in the order in which such commands arrived, and starts when it has all.
//!
//! **Invariants**
//!
//! 1. A key is held by one round, or by one command that waits for its other keys.
//! 2. No command waits forever. Of two commands on several keys, the earlier one is first in every
//!    line that has both. Commands on one key and commands on several take turns.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use foldhash::HashMap;

/// For each key of a round, the most commands on several keys that are checked for joining it.
const JOINING_MAX: usize = 256;

/// The commands that wait for a held key.
#[derive(Debug)]
struct Line<T> {
    /// Commands on this key alone.
    singles: Vec<T>,
    /// Commands on several keys, by their numbers.
    several: VecDeque<u64>,
    /// The round that holds it is on several keys.
    is_multi_key: bool,
}

/// A command on several keys that does not hold all of them yet.
#[derive(Debug)]
struct Waiting<T> {
    command: T,
    keys: Vec<Bytes>,
    /// How many keys it waits for.
    left: usize,
}

/// Nothing iterates over the lines, so their order does not matter.
#[derive(Debug)]
pub(super) struct Queue<T> {
    lines: HashMap<Bytes, Line<T>>,
    several: BTreeMap<u64, Waiting<T>>,
    next: u64,
    waiting: usize,
}

/// A round that can start. Its keys are held until [`Queue::leave`].
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Start<T> {
    /// Sorted, without duplicates.
    pub(super) keys: Vec<Bytes>,
    pub(super) commands: Vec<T>,
}

impl<T> Default for Queue<T> {
    fn default() -> Queue<T> {
        Queue {
            lines: HashMap::default(),
            several: BTreeMap::new(),
            next: 0,
            waiting: 0,
        }
    }
}

impl<T> Line<T> {
    fn new(is_multi_key: bool) -> Line<T> {
        Line {
            singles: Vec::new(),
            several: VecDeque::new(),
            is_multi_key,
        }
    }
}

impl<T> Queue<T> {
    /// Commands that wait.
    pub(super) fn waiting(&self) -> usize {
        self.waiting
    }

    /// Whether a key is held.
    pub(super) fn holds(&self, key: &[u8]) -> bool {
        self.lines.contains_key(key)
    }

    /// Holds a key for a round without commands. False: another one holds it.
    pub(super) fn hold(&mut self, key: &Bytes) -> bool {
        let is_free = !self.holds(key);
        if is_free {
            self.lines.insert(key.clone(), Line::new(false));
        }
        is_free
    }

    /// Adds a command on these sorted keys. Returns its round if that can start now.
    pub(super) fn enter(&mut self, keys: &[Bytes], command: T) -> Option<Start<T>> {
        if let [key] = keys {
            if let Some(line) = self.lines.get_mut(key) {
                line.singles.push(command);
                self.waiting += 1;
                return None;
            }
            self.lines.insert(key.clone(), Line::new(false));
            return Some(Start {
                keys: keys.to_vec(),
                commands: vec![command],
            });
        }
        self.next += 1;
        let mut left = 0;
        for key in keys {
            match self.lines.get_mut(key) {
                Some(line) => {
                    line.several.push_back(self.next);
                    left += 1;
                }
                None => drop(self.lines.insert(key.clone(), Line::new(true))),
            }
        }
        self.waiting += 1;
        let keys = keys.to_vec();
        let waiting = Waiting {
            command,
            keys,
            left,
        };
        self.several.insert(self.next, waiting);
        self.begin(self.next)
    }

    /// A round has ended, and its keys are free. Returns the rounds that begin now.
    pub(super) fn leave(&mut self, keys: Vec<Bytes>) -> Vec<Start<T>> {
        let mut starts = Vec::new();
        for key in keys {
            let Some(line) = self.lines.get_mut(&key) else {
                continue;
            };
            let are_singles_next = line.several.is_empty() || line.is_multi_key;
            if are_singles_next && !line.singles.is_empty() {
                line.is_multi_key = false;
                let commands = std::mem::take(&mut line.singles);
                self.waiting -= commands.len();
                let keys = vec![key];
                starts.push(Start { keys, commands });
                continue;
            }
            line.is_multi_key = true;
            let Some(number) = line.several.pop_front() else {
                self.lines.remove(&key);
                continue;
            };
            if let Some(waiting) = self.several.get_mut(&number) {
                waiting.left -= 1;
            }
            starts.extend(self.begin(number));
        }
        starts
    }

    /// Starts the round of a command on several keys if it holds all of them. Other commands join
    /// if they wait for none but these.
    fn begin(&mut self, number: u64) -> Option<Start<T>> {
        if self.several.get(&number)?.left > 0 {
            return None;
        }
        let Waiting { command, keys, .. } = self.several.remove(&number)?;
        let mut start = Start {
            keys,
            commands: vec![command],
        };
        // How many of these keys each of the others waits for.
        let mut wanted: BTreeMap<u64, usize> = BTreeMap::new();
        for key in &start.keys {
            let line = self.lines.get(key);
            let others = line
                .iter()
                .flat_map(|line| line.several.iter().take(JOINING_MAX));
            others.for_each(|other| *wanted.entry(*other).or_default() += 1);
        }
        for (other, wanted) in wanted {
            if self
                .several
                .get(&other)
                .is_none_or(|waiting| waiting.left > wanted)
            {
                continue;
            }
            let Some(Waiting { command, keys, .. }) = self.several.remove(&other) else {
                continue;
            };
            for key in &keys {
                if let Some(line) = self.lines.get_mut(key) {
                    line.several.retain(|number| *number != other);
                }
            }
            start.keys.extend(keys);
            start.commands.push(command);
        }
        start.keys.sort_unstable();
        start.keys.dedup();
        self.waiting -= start.commands.len();
        Some(start)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use mds_types::random::SplitMix64;

    use super::*;

    fn keys(text: &str) -> Vec<Bytes> {
        text.split("")
            .filter(|key| !key.is_empty())
            .map(|key| key.to_owned().into())
            .collect()
    }

    fn start(of: &str, commands: &[u32]) -> Start<u32> {
        Start {
            keys: keys(of),
            commands: commands.to_vec(),
        }
    }

    #[test]
    fn what_waits_for_a_key_goes_together_and_kinds_take_turns() {
        let mut queue = Queue::default();
        assert_eq!(queue.enter(&keys("a"), 1), Some(start("a", &[1])));
        for command in [2, 3] {
            assert_eq!(queue.enter(&keys("a"), command), None);
        }
        assert_eq!(queue.enter(&keys("ab"), 4), None);
        assert_eq!(queue.enter(&keys("ab"), 5), None);
        assert_eq!(queue.enter(&keys("bc"), 6), None);
        assert_eq!(queue.waiting(), 5);
        // After a round on one key it is the turn of those on several; 6 has c, and joins.
        assert_eq!(queue.leave(keys("a")), [start("abc", &[4, 5, 6])]);
        assert_eq!(queue.enter(&keys("c"), 7), None);
        assert_eq!(
            queue.leave(keys("abc")),
            [start("a", &[2, 3]), start("c", &[7])]
        );
        assert_eq!(queue.leave(keys("a")), []);
        assert_eq!(queue.leave(keys("c")), []);
        assert!(!queue.holds(b"a") && queue.waiting() == 0);
    }

    #[test]
    fn every_command_gets_its_turn_alone_with_its_keys() {
        for seed in 0..200 {
            let mut random = SplitMix64::new(seed);
            let mut queue = Queue::default();
            let mut running: Vec<Start<u32>> = Vec::new();
            let (mut entered, mut done) = (0, 0);
            while entered < 200 || !running.is_empty() {
                let begun = if entered < 200 && random.below(3) > 0 {
                    let names = ["a", "b", "c", "ab", "bc", "ac", "abc", "cd", "d"];
                    let of = keys(names[random.below(names.len() as u64) as usize]);
                    entered += 1;
                    queue.enter(&of, entered).into_iter().collect()
                } else if running.is_empty() {
                    continue;
                } else {
                    let ended = running.swap_remove(random.below(running.len() as u64) as usize);
                    done += ended.commands.len();
                    queue.leave(ended.keys)
                };
                running.extend(begun);
                let mut held = BTreeSet::new();
                for key in running.iter().flat_map(|start| &start.keys) {
                    assert!(
                        held.insert(key.clone()),
                        "seed {seed}: two rounds on {key:?}"
                    );
                }
            }
            assert_eq!((done, queue.waiting()), (200, 0), "seed {seed}");
            assert!(queue.lines.is_empty() && queue.several.is_empty());
        }
    }
}
