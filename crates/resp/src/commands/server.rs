//! The server: `COMMAND`, `LOLWUT`, `ROLE`, `TIME`.
//!
//! Clients and tools ask these to find out what they talk to. What is said is true of this node;
//! settings of Redis that mean nothing here are left out.

use bytes::Bytes;
use mds_commands::{Args, Categories, Flags, Need, Reply, Spec, all, find_public, glob};

use super::strings::words_of;
use super::{Call, Planned, REDIS_VERSION, SYNTAX_ERROR, reply};
use crate::stats::rows;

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
            rows(spec).find(|row| name.eq_ignore_ascii_case(row.name.as_bytes()))
        };
        match call.len() {
            2 => all().iter().map(Some).collect(),
            _ => call.command.args_from(2).map(lookup).collect(),
        }
    };
    if call.is(1, "COUNT") {
        reply(Reply::Integer(all().len() as i64))
    } else if call.is(1, "LIST") {
        list(call)
    } else if call.is(1, "INFO") {
        let specs = named(call).into_iter();
        reply(Reply::Array(
            specs
                .map(|spec| spec.map_or(Reply::Nil, describe))
                .collect(),
        ))
    } else if call.is(1, "GETKEYS") {
        keys_of_command(&words_of(call)[2..], |key, _, _| key)
    } else if call.is(1, "GETKEYSANDFLAGS") {
        keys_of_command(&words_of(call)[2..], with_flags)
    } else if call.is(1, "DOCS") {
        reply(Reply::Map(
            named(call).into_iter().flatten().map(document).collect(),
        ))
    } else {
        call.other_subcommand()
    }
}

fn list(call: &Call<'_>) -> Planned {
    let value = call.arg(4).to_ascii_lowercase();
    let category = Categories::named(&String::from_utf8_lossy(&value));
    let filter = call.arg(3).to_ascii_uppercase();
    let is_filter = matches!(&filter[..], b"MODULE" | b"ACLCAT" | b"PATTERN");
    if call.len() != 2 && !(call.len() == 5 && call.is(2, "FILTERBY") && is_filter) {
        return Err(SYNTAX_ERROR.into());
    }
    let names = all().iter().flat_map(rows).filter_map(|row| {
        let name = row.name.to_lowercase();
        let is_listed = match &filter[..] {
            b"MODULE" => false,
            b"ACLCAT" => category.is_some_and(|it| row.categories().intersects(it)),
            b"PATTERN" => glob::matches(&value, name.as_bytes()),
            _ => true,
        };
        is_listed.then(|| Reply::string(name))
    });
    reply(Reply::Array(names.collect()))
}

/// A key with Redis' flags, as far as the access rules tell them apart: every change is `update`.
fn with_flags(key: Reply, row: &Spec, need: Need) -> Reply {
    let overwrites = ["SET", "SETEX", "PSETEX", "MSET", "MSETEX", "RESTORE"].contains(&row.name)
        || row.keys.first != row.keys.rest && [row.keys.first, row.keys.rest].contains(&Need::READ);
    let flags: &[&str] = match (need.reads, need.writes) {
        (false, false) => &["RO"],
        (true, false) => &["RO", "access"],
        (false, true) if overwrites => &["OW", "update"],
        (false, true) => &["RW", "update"],
        (true, true) => &["RW", "access", "update"],
    };
    let flags = flags.iter().map(|flag| Reply::Status(flag)).collect();
    Reply::Array(vec![key, Reply::Set(flags)])
}

fn keys_of_command(words: &[Bytes], show: fn(Reply, &Spec, Need) -> Reply) -> Planned {
    let spec = find_public(&words[0]).ok_or("ERR Invalid command specified")?;
    let spec = words.get(1).map_or(spec, |argument| spec.resolve(argument));
    if !spec.takes(words.len()) {
        return Err("ERR Invalid number of arguments specified for command".into());
    }
    let keys = spec
        .accesses(words)
        .map(|(at, need)| show(Reply::Bulk(words[at].clone()), spec, need));
    match keys.collect::<Vec<_>>() {
        none if none.is_empty() && !spec.has(Flags::SCRIPT) => {
            Err("ERR The command has no key arguments".into())
        }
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
        Reply::Set(Vec::new()),
        Reply::Set(Vec::new()),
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

pub(super) fn lolwut(_: &mut Call<'_>) -> Planned {
    let own = env!("CARGO_PKG_VERSION");
    let text = format!("MyDataStore {own}, compatible with Redis ver. {REDIS_VERSION}\n");
    reply(Reply::verbatim(text.into()))
}
