//! The forms of `XADD` and `XTRIM` that a Redis master sends, and refuses from its own clients.
//!
//! It replaces `~` by `=` but keeps `LIMIT`, which its replicas ignore. It also replaces `*` by the
//! entry's ID but keeps `IDMP` and `IDMPAUTO`.

use bytes::Bytes;

use super::producers::Identity;
use crate::Args;

/// The commands with which a client gets the effect of a master's `XADD` or `XTRIM`. `None` if the
/// command is malformed.
pub fn client_stream_commands(words: &[Bytes]) -> Option<Vec<Vec<Bytes>>> {
    let (head, mut rest) = words.split_at_checked(2)?;
    let [
        mut trim,
        mut limit,
        mut references,
        mut creation,
        mut identity,
    ] = [&words[..0]; 5];
    loop {
        let (option, length) = match &rest.arg(0).to_ascii_uppercase()[..] {
            b"MAXLEN" | b"MINID" if rest.is(1, "=") || rest.is(1, "~") => (&mut trim, 3),
            b"MAXLEN" | b"MINID" => (&mut trim, 2),
            b"LIMIT" => (&mut limit, 2),
            b"KEEPREF" | b"DELREF" | b"ACKED" => (&mut references, 1),
            b"NOMKSTREAM" => (&mut creation, 1),
            b"IDMP" => (&mut identity, 3),
            b"IDMPAUTO" => (&mut identity, 2),
            _ => break,
        };
        (*option, rest) = rest.split_at_checked(length)?;
    }
    if !trim.is(1, "~") {
        limit = &[];
    }
    let trimming = &[trim, limit, references].concat()[..];
    if identity.is_empty() || rest.is(0, "*") {
        return Some(vec![[head, creation, trimming, identity, rest].concat()]);
    }
    let (id, fields) = rest.split_first()?;
    let iid = identity
        .get(2)
        .cloned()
        .unwrap_or_else(|| Identity::iid_of(fields));
    let on_key = |name: &'static str, rest: &[Bytes]| [&[name.into()], &head[1..], rest].concat();
    let mut commands = vec![
        [head, rest].concat(),
        on_key("XIDMPRECORD", &[identity[1].clone(), iid, id.clone()]),
    ];
    // Trimming may remove the new entry, which `XIDMPRECORD` needs.
    commands.extend((!trim.is_empty()).then(|| on_key("XTRIM", trimming)));
    Some(commands)
}
