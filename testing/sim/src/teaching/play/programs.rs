//! The request that a client sends for each wish: a plain read or write, a command, a transaction
//! or a script.

use bytes::Bytes;
use mds_exec::{Program, Transaction, Watched};
use mds_node::api::Op;

use super::address::Play;
use crate::world::tape::wish::Wish;

/// Takes the lock `KEYS[1]` for a time, and returns the next number of the counter `KEYS[2]`.
const LEASE: &str = "\
if not redis.call('set', KEYS[1], ARGV[1], 'nx', 'px', ARGV[2]) then return 'taken' end
return 'token ' .. redis.call('incr', KEYS[2])";

/// Writes `KEYS[1]`, unless `KEYS[2]` shows that a write with a higher token came before.
const FENCED: &str = "\
if tonumber(ARGV[2]) < tonumber(redis.call('get', KEYS[2]) or 0) then return 'rejected' end
redis.call('set', KEYS[2], ARGV[2])
return redis.call('set', KEYS[1], ARGV[1])";

/// The operation for a wish about the key `name`. `seen` is what the client last read of the key
/// that the wish watches.
pub(super) fn op(play: &Play, wish: &Wish, name: &Bytes, seen: Watched) -> Op {
    let key = play.stored(name);
    let command =
        |words: &[&[u8]]| Program::builtin(words.iter().map(|word| Bytes::copy_from_slice(word)));
    let update = |names: &[&Bytes], program| {
        let mut keys: Vec<Bytes> = names.iter().map(|name| play.stored(name)).collect();
        keys.sort();
        keys.dedup();
        Op::Update { keys, program }
    };
    let script = |text: &str, value: &[u8], number: &u32| {
        let token = Bytes::from([name, b":token".as_slice()].concat());
        let (text, number) = (text.as_bytes(), number.to_string());
        let words = [
            b"mds.eval",
            text,
            b"2",
            name,
            &token,
            value,
            number.as_bytes(),
        ];
        update(&[name, &token], command(&words))
    };
    match wish {
        Wish::Get => Op::Get { key },
        Wish::Put(value) => Op::Put {
            key,
            value: value.clone(),
            expires_at_ms: None,
        },
        Wish::Delete => Op::Delete { key },
        Wish::Incr => update(&[name], command(&[b"INCR", name])),
        Wish::Add(value) => update(&[name], command(&[b"SET", name, value, b"NX"])),
        Wish::Exec { value, watched } => {
            let commands = vec![command(&[b"SET", name, value])];
            let transaction = Transaction::new(commands, vec![(watched.clone(), seen)]);
            update(&[name, watched], transaction.into())
        }
        Wish::Lease { value, ms } => script(LEASE, value, ms),
        Wish::Fenced { value, token } => script(FENCED, value, token),
    }
}
