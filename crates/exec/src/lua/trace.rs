//! The commands that the scripts of a program have called, for `MONITOR` and client-side caching.
//!
//! A script may run on another node than its client's. So a [traced](crate::Program::traced)
//! program returns its calls together with its reply, and the front-end separates the two.
//!
//! **Invariants**
//!
//! 1. Tracing changes neither the reply nor the writes, and counts towards no limit of a script.
//! 2. A trace has a size limit. It holds the first calls, and the number of the others.
//! 3. A command that only reads is recorded in full, so that its keys are known.

use bytes::Bytes;
use mds_commands::{Args, Flags, Reply, Spec};

use super::redis::WORD_BYTES;

/// The size limit of a trace.
const TRACE_BYTES_MAX: usize = 256 * 1024;

/// Longer arguments of a write are shortened.
const ARGUMENT_BYTES_MAX: usize = 1024;

/// The calls of one run of a program, in order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Trace {
    /// The words of each call.
    pub calls: Vec<Vec<Bytes>>,
    /// The number of further calls, for which there was no room.
    pub omitted: usize,
    bytes: usize,
}

impl Trace {
    pub(crate) fn note(&mut self, spec: &Spec, command: &[Bytes]) {
        if self.omitted > 0 {
            self.omitted += 1;
            return;
        }
        let is_read = spec.resolve(command.arg(1)).has(Flags::READONLY);
        let shown = |word: &Bytes| match word.len().saturating_sub(ARGUMENT_BYTES_MAX) {
            more if more == 0 || is_read => word.clone(),
            more => {
                let rest = format!("... ({more} more bytes)");
                [&word[..ARGUMENT_BYTES_MAX], rest.as_bytes()]
                    .concat()
                    .into()
            }
        };
        let words: Vec<Bytes> = command.iter().map(shown).collect();
        self.bytes += words.iter().map(|it| it.len() + WORD_BYTES).sum::<usize>();
        match self.bytes <= TRACE_BYTES_MAX {
            true => self.calls.push(words),
            false => self.omitted = 1,
        }
    }

    /// The reply of a traced program: its own reply, and this trace.
    pub(crate) fn attach(self, reply: Reply) -> Reply {
        let call = |words: Vec<Bytes>| Reply::Array(words.into_iter().map(Reply::Bulk).collect());
        let calls = self.calls.into_iter().map(call).collect();
        Reply::Array(vec![
            reply,
            Reply::Array(calls),
            Reply::length(self.omitted),
        ])
    }

    /// Takes the trace out of the reply of a traced program. `None`: the program has not run, and
    /// the reply is the node's error.
    pub fn detach(reply: &mut Reply) -> Option<Trace> {
        let Reply::Array(parts) = reply else {
            return None;
        };
        let [own, Reply::Array(calls), Reply::Integer(omitted)] = &mut parts[..] else {
            return None;
        };
        let word = |word: &Reply| match word {
            Reply::Bulk(word) => Some(word.clone()),
            _ => None,
        };
        let call = |call: &Reply| match call {
            Reply::Array(words) if !words.is_empty() => words.iter().map(word).collect(),
            _ => None,
        };
        let trace = Trace {
            calls: calls.iter().map(call).collect::<Option<_>>()?,
            omitted: usize::try_from(*omitted).ok()?,
            bytes: 0,
        };
        *reply = std::mem::replace(own, Reply::Nil);
        Some(trace)
    }
}

#[cfg(test)]
mod tests {
    use mds_commands::WorkingSet;

    use super::*;
    use crate::{Program, Script, Transaction};

    fn script(text: &'static str) -> Program {
        let script = Script::new(text.into(), Vec::new(), Vec::new());
        script.unwrap().into()
    }

    /// Runs a program as the node does that receives its words. Returns the calls as lines.
    fn traced(program: &Program) -> (Vec<String>, usize) {
        let run = |program: &Program| {
            let arrived = Program::parse(program.words().clone()).unwrap();
            arrived.run(&mut WorkingSet::new(1, 1 << 20, 0))
        };
        let mut reply = run(&program.traced());
        let trace = Trace::detach(&mut reply).unwrap();
        assert_eq!(reply, run(program));
        let line = |words: &Vec<Bytes>| String::from_utf8(words.join(&b' ')).unwrap();
        (trace.calls.iter().map(line).collect(), trace.omitted)
    }

    #[test]
    fn a_transaction_that_runs_twice_records_each_call_once() {
        let commands = vec![
            script("return redis.call('set', 'a', 1)"),
            Program::builtin(["INCR", "a"]),
            script("redis.call('del', 'a') error('no')"),
        ];
        let (calls, omitted) = traced(&Transaction::new(commands, Vec::new()).into());
        assert_eq!(calls, ["set a 1", "del a"]);
        assert_eq!(omitted, 0);
    }

    #[test]
    fn long_values_are_shortened_and_many_calls_are_counted() {
        let (calls, omitted) = traced(&script(
            "local long = ('x'):rep(2000)
            redis.call('set', 'k', long)
            for i = 1, 999 do redis.call('get', long) end",
        ));
        assert!(calls[0].ends_with("x... (976 more bytes)"));
        assert_eq!(calls[1].len(), "get ".len() + 2000);
        assert!(omitted > 0 && calls.len() + omitted == 1000, "{omitted}");
    }
}
