//! The server: `COMMAND`, `ROLE`, `TIME`.
//!
//! Clients and tools ask these to find out what they talk to. What is said is true of this node;
//! settings of Redis that mean nothing here are left out.

use bytes::Bytes;
use mds_commands::{Args, Reply, Spec, all, find_public};

use super::strings::words_of;
use super::{Call, Planned, reply};

pub(super) fn time(call: &mut Call<'_>) -> Planned {
    let now_us = call.now.wall_us;
    reply(Reply::Array(vec![
        Reply::string((now_us / 1_000_000).to_string()),
        Reply::string((now_us % 1_000_000).to_string()),
    ]))
}

pub(super) fn command(call: &mut Call<'_>) -> Planned {
    if call.len() == 1 {
        return reply(Reply::Array(all().iter().map(describe).collect()));
    }
    let named = |call: &Call<'_>| -> Vec<Option<&'static Spec>> {
        // A subcommand is named like `client|id`.
        let lookup = |name: &[u8]| {
            let spec = find_public(name.split(|byte| *byte == b'|').next()?)?;
            let mut rows = std::iter::once(spec).chain(spec.subcommands);
            rows.find(|row| name.eq_ignore_ascii_case(row.name.as_bytes()))
        };
        match call.len() {
            2 => all().iter().map(Some).collect(),
            _ => call.command.args_from(2).map(lookup).collect(),
        }
    };
    if call.is(1, "COUNT") {
        reply(Reply::Integer(all().len() as i64))
    } else if call.is(1, "LIST") {
        call.expect_len(2..=2)?;
        let names = all()
            .iter()
            .map(|spec| Reply::string(spec.name.to_lowercase()));
        reply(Reply::Array(names.collect()))
    } else if call.is(1, "INFO") {
        let specs = named(call).into_iter();
        reply(Reply::Array(
            specs
                .map(|spec| spec.map_or(Reply::Nil, describe))
                .collect(),
        ))
    } else if call.is(1, "GETKEYS") {
        keys_of_command(&words_of(call)[2..])
    } else if call.is(1, "DOCS") {
        reply(Reply::Map(
            named(call).into_iter().flatten().map(document).collect(),
        ))
    } else {
        call.other_subcommand()
    }
}

fn keys_of_command(words: &[Bytes]) -> Planned {
    let spec = find_public(&words[0]).ok_or("ERR Invalid command specified")?;
    let spec = words.get(1).map_or(spec, |argument| spec.resolve(argument));
    if !spec.takes(words.len()) {
        return Err("ERR Invalid number of arguments specified for command".into());
    }
    let keys = spec
        .accesses(words)
        .map(|(at, _)| Reply::Bulk(words[at].clone()));
    match keys.collect::<Vec<_>>() {
        none if none.is_empty() => Err("ERR The command has no key arguments".into()),
        keys => reply(Reply::Array(keys)),
    }
}

/// A command in the ten fields of `COMMAND`.
fn describe(spec: &Spec) -> Reply {
    let [first, last, step] = spec.keys.range();
    let flags = spec.reported_flags().names();
    let categories = spec.categories().names();
    let categories = categories.map(|name| Reply::Line(format!("@{name}").into()));
    Reply::Array(vec![
        Reply::string(spec.name.to_lowercase()),
        Reply::Integer(spec.arity),
        Reply::Set(flags.map(Reply::Status).collect()),
        Reply::Integer(first),
        Reply::Integer(last),
        Reply::Integer(step),
        Reply::Set(categories.collect()),
        Reply::Array(Vec::new()),
        Reply::Array(Vec::new()),
        Reply::Array(spec.subcommands.iter().map(describe).collect()),
    ])
}

fn document(spec: &Spec) -> (Reply, Reply) {
    let mut fields = vec![
        (Reply::text("summary"), Reply::text(spec.summary)),
        (Reply::text("since"), Reply::text(env!("CARGO_PKG_VERSION"))),
        (Reply::text("group"), Reply::text(spec.group.name())),
    ];
    if !spec.subcommands.is_empty() {
        let subcommands = spec.subcommands.iter().map(document).collect();
        fields.push((Reply::text("subcommands"), Reply::Map(subcommands)));
    }
    (Reply::string(spec.name.to_lowercase()), Reply::Map(fields))
}

/// Every node takes every request, so to a client each is a master.
pub(super) fn role(_: &mut Call<'_>) -> Planned {
    reply(Reply::Array(vec![
        Reply::text("master"),
        Reply::Integer(0),
        Reply::Array(Vec::new()),
    ]))
}
