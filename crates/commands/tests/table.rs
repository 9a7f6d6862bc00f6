//! The command table agrees with Redis 7.4, and the command reference agrees with the table.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;

use mds_commands::{Flags, Group, Handler, Need, Places, Spec, all, find};

fn with_subcommands(spec: &'static Spec) -> impl Iterator<Item = &'static Spec> {
    std::iter::once(spec).chain(spec.subcommands)
}

fn rows() -> impl Iterator<Item = &'static Spec> {
    all().iter().flat_map(with_subcommands)
}

#[test]
fn rows_say_what_command_info_of_redis_says() {
    // WAIT never blocks here. Redis 7.4 has the others only as a Sentinel, or not at all.
    let differing = [
        "DELEX",
        "DELIFEQ",
        "DIGEST",
        "MDS.CONSISTENCY",
        "SENTINEL",
        "WAIT",
    ];
    let redis = include_str!("../testdata/redis-commands.txt");
    // Flags that mean nothing here, and commands that only Valkey has.
    let redis = redis
        .replace(" no_async_loading", "")
        .replace(" no_multi", "");
    let is_of_valkey = |name: &str| name.starts_with("COMMANDLOG") || name == "CLIENT|CAPA";
    // Redis 7.4 has these as modules, which declare neither arities nor categories.
    let built_in = rows().filter(|row| !matches!(row.group, Group::Json | Group::Search));
    for row in built_in.filter(|row| !differing.contains(&row.name) && !is_of_valkey(row.name)) {
        let [first, last, step] = row.keys.range();
        let mut ours = format!("{} {} {first} {last} {step}", row.name, row.arity);
        let flags = row.reported_flags().names().map(str::to_owned);
        let categories = row.categories().names().map(|name| format!("@{name}"));
        ours.extend(flags.chain(categories).map(|word| format!(" {word}")));
        let is_named = |line: &&str| line.split(' ').next() == Some(row.name);
        assert_eq!(Some(&ours[..]), redis.lines().find(is_named));
    }
}

#[test]
fn each_command_has_one_row_and_code_that_serves_it() {
    let mut names = BTreeSet::new();
    assert!(rows().all(|row| names.insert(row.name)));
    for (id, spec) in all().iter().enumerate() {
        let found = find(spec.name.to_lowercase().as_bytes()).unwrap();
        assert_eq!((found.name, usize::from(found.id)), (spec.name, id));
        let is_served = spec.is_runnable() || spec.handler != Handler::Keyed;
        assert!(is_served, "{spec:?}");
        for sub in spec.subcommands {
            assert_eq!(sub.name, format!("{}|{}", spec.name, sub.own_name()));
        }
    }
    assert!(find(b"").is_none() && find(&[b'x'; 100]).is_none());
}

const INTRODUCTION: &str = "# Commands

<!-- Generated. To update: UPDATE_DOCS=1 cargo test -p mds-commands --test table -->

MyDataStore serves these Redis commands. [Redis compatibility](redis-compatibility.md) lists the
differences from Redis.

| Column | Meaning |
|---|---|
| Keys | The key permission that an ACL user needs: `R` (read), `W` (write), `RW` (both) or \
`any`. With two values, the first is for the first key and the second for the others. |
| ACL categories | The categories of `ACL CAT`. |
| Notes | `denyoom`: refused while disk space is below the reserve. \
`script`: a script can call it. `deferred`: in a transaction it runs after the commit. \
`batch`: it can share a Paxos round with its neighbours in a pipeline. |
";

fn reference_row(spec: &Spec, row: &Spec) -> String {
    let need = |need: Need| ["any", "R", "W", "RW"][need.reads as usize + 2 * need.writes as usize];
    let keys = match row.keys {
        keys if keys.places == Places::None || row.has(Flags::PUBSUB) => String::new(),
        keys if keys.first == keys.rest => need(keys.first).to_owned(),
        keys => format!("{}, {}", need(keys.first), need(keys.rest)),
    };
    let categories: Vec<_> = row.categories().names().collect();
    let notes = [
        (row.has(Flags::DENYOOM), "denyoom"),
        (spec.is_scriptable(), "script"),
        (spec.has(Flags::DEFERRED), "deferred"),
        (row.has(Flags::BATCH), "batch"),
    ];
    let notes = notes.iter().filter(|(applies, _)| *applies);
    let notes: Vec<_> = notes.map(|(_, note)| *note).collect();
    let usage = format!("{} {}", row.name.replace('|', " "), row.syntax).replace('|', "\\|");
    let (categories, notes) = (categories.join(" "), notes.join(", "));
    let (usage, summary) = (usage.trim_end(), row.summary);
    format!("| `{usage}` | {summary}. | {keys} | {categories} | {notes} |\n")
}

#[test]
fn the_reference_is_generated_from_the_table() {
    let mut page = INTRODUCTION.to_owned();
    for group in all().iter().map(|spec| spec.group).collect::<BTreeSet<_>>() {
        let columns = "| Command | Description | Keys | ACL categories | Notes |";
        let name = group.name();
        writeln!(page, "\n## `{name}`\n\n{columns}\n|---|---|---|---|---|").unwrap();
        for spec in all().iter().filter(|spec| spec.group == group) {
            page.extend(with_subcommands(spec).map(|row| reference_row(spec, row)));
        }
    }
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/commands.md");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(&path).is_ok_and(|written| written == page),
        "docs/reference/commands.md is stale. Regenerate it with: \
        UPDATE_DOCS=1 cargo test -p mds-commands --test table"
    );
}
