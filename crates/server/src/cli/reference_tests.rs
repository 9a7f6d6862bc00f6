//! Generates `docs/reference/cli.md` from the definition of the command line, and compares them.

use std::collections::BTreeMap;
use std::path::Path;

use clap::{Arg, Command, CommandFactory};

use super::{Cli, help};

const INTRODUCTION: &str = "\
# Command line

<!-- Generated. To update: UPDATE_DOCS=1 cargo test -p mydatastore --lib cli::reference -->

`mydatastore COMMAND --help` prints the same texts as this page.
";

const EXIT_CODES: &str = "
## Exit codes

A command's section says where its codes are more specific.

| Code | Meaning |
|---:|---|
| 0 | Success |
| 1 | Not found, a condition failed, or a comparison found differences |
| 2 | Usage error |
| 3 | The cluster or another resource is unavailable |
| 4 | The outcome of a write is unknown |
";

/// Escapes what Markdown would interpret outside code spans.
fn escaped(text: &str) -> String {
    let parts = text.split('`').enumerate();
    let parts = parts.map(|(index, part)| match index % 2 {
        0 => part.replace('*', "\\*").replace('<', "\\<"),
        _ => part.to_owned(),
    });
    Vec::from_iter(parts).join("`")
}

/// A help text as Markdown. Paragraphs with indented lines keep their layout.
fn paragraphs(text: &str) -> String {
    let paragraph = |text: &str| match text.contains("\n  ") {
        true => format!("\n```text\n{text}\n```\n"),
        false => format!("\n{}\n", escaped(text)),
    };
    text.split("\n\n").map(paragraph).collect()
}

fn row(argument: &Arg) -> String {
    let name = match argument.get_short() {
        Some(short) => format!("`-{short}`, `{argument}`"),
        None => format!("`{argument}`"),
    };
    let help = argument.get_long_help().or(argument.get_help()).unwrap();
    let mut meaning = help.to_string().replace('\n', " ");
    let mut add = |label: &str, values: Vec<&str>| {
        if !values.is_empty() {
            meaning += &format!(" [{label}: {}]", values.join(", "));
        }
    };
    let variable = argument.get_env().and_then(|it| it.to_str());
    add("env", Vec::from_iter(variable));
    if argument.get_action().takes_values() {
        let defaults = argument.get_default_values().iter();
        add("default", defaults.filter_map(|it| it.to_str()).collect());
        let possible = argument.get_possible_values();
        add("values", possible.iter().map(|it| it.get_name()).collect());
    }
    let cells = [name, escaped(&meaning)].map(|cell| cell.replace('|', "\\|"));
    format!("| {} |\n", cells.join(" | "))
}

fn rows<'a>(arguments: impl Iterator<Item = &'a Arg>) -> Vec<String> {
    let shown = arguments.filter(|it| !it.is_hide_set() && it.get_id() != "help");
    shown.map(row).collect()
}

fn table(rows: &[String]) -> String {
    match rows {
        [] => String::new(),
        _ => format!("\n| Argument | Meaning |\n|---|---|\n{}", rows.concat()),
    }
}

/// An option that so many commands have, with the same help, is described once.
const SHARING_COMMANDS_MIN: usize = 3;

/// Options that are described in a table of their own.
struct Group {
    title: &'static str,
    rows: Vec<String>,
}

impl Group {
    /// Takes its rows out of those of a command, and returns the sentence that names them.
    fn take_from(&self, own: &mut Vec<String>) -> String {
        let taken = Vec::from_iter(own.extract_if(.., |row| self.rows.contains(row)));
        let title = self.title.to_lowercase();
        let link = format!("[{title}](#{})", title.replace(' ', "-"));
        if taken.is_empty() {
            String::new()
        } else if taken.len() == self.rows.len() {
            format!("\nIt takes the {link}.\n")
        } else {
            let names = Vec::from_iter(taken.iter().map(|row| format!("`{}`", flag_in(row))));
            format!("\nOf the {link} it takes {}.\n", names.join(", "))
        }
    }
}

/// The first name in a row, without its value.
fn flag_in(row: &str) -> &str {
    row.split(['`', ' ']).nth(2).unwrap()
}

fn is_setting(argument: &Arg) -> bool {
    argument.get_help_heading() == Some("Node configuration")
}

fn own_rows(command: &Command) -> Vec<String> {
    rows((command.get_arguments()).filter(|argument| !is_setting(argument)))
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    (command.get_subcommands()).filter(|below| below.get_name() != "help")
}

fn count_rows(command: &Command, counts: &mut BTreeMap<String, usize>) {
    for row in own_rows(command) {
        *counts.entry(row).or_default() += 1;
    }
    subcommands(command).for_each(|below| count_rows(below, counts));
}

/// The options that many commands have. Of two with one name, only the more frequent one counts.
fn shared_rows(root: &Command, connection: &[String]) -> Vec<String> {
    let mut counts = BTreeMap::new();
    count_rows(root, &mut counts);
    let mut shared = Vec::from_iter(counts.into_iter().filter(|(row, count)| {
        *count >= SHARING_COMMANDS_MIN
            && flag_in(row).starts_with("--")
            && !connection.contains(row)
    }));
    shared.sort_by_key(|(row, count)| (flag_in(row).to_owned(), std::cmp::Reverse(*count)));
    shared.dedup_by_key(|(row, _)| flag_in(row).to_owned());
    shared.into_iter().map(|(row, _)| row).collect()
}

/// The section of a command, followed by those of its subcommands.
fn section(command: &Command, heading: &str, groups: &[Group]) -> String {
    let name = command.get_bin_name().unwrap();
    let name = name.trim_start_matches("mydatastore ");
    let mut text = format!("\n{heading} `{name}`\n");
    let about = command.get_long_about().or(command.get_about()).unwrap();
    text += &paragraphs(&format!("{}.", about.to_string().trim_end_matches('.')));
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage:").lines().map(str::trim);
    text += &format!("\n```text\n{}\n```\n", Vec::from_iter(usage).join("\n"));
    for alias in command.get_visible_aliases() {
        text += &format!("\nAlias: `{alias}`.\n");
    }

    let mut own = own_rows(command);
    let sentences = String::from_iter(groups.iter().map(|group| group.take_from(&mut own)));
    text += &table(&own);
    text += &sentences;
    if command.get_arguments().any(is_setting) {
        text += "\nIt takes every [setting of a node](configuration.md) as an option.\n";
    }

    if let Some(after) = command.get_after_help() {
        text += &paragraphs(&after.to_string());
    }
    for below in subcommands(command) {
        text += &section(below, &format!("{heading}#"), groups);
    }
    text
}

fn page() -> String {
    let mut root = Cli::command();
    root.build();
    // `ping` has the options of `NodeArgs`, and no others.
    let connection = rows(root.find_subcommand("ping").unwrap().get_arguments());
    let shared = shared_rows(&root, &connection);
    let groups = [
        ("Connection options", connection),
        ("Shared options", shared),
    ];
    let groups = groups.map(|(title, rows)| Group { title, rows });
    let (mut index, mut sections) = (String::new(), String::new());
    for (task, commands) in help::tasks(&root) {
        let names = commands.iter().map(|command| command.get_name());
        let links = Vec::from_iter(names.map(|name| format!("[`{name}`](#{name})")));
        index += &format!("| {task} | {} |\n", links.join(", "));
        sections += &format!("\n## {task}\n");
        sections.extend(
            commands
                .iter()
                .map(|command| section(command, "###", &groups)),
        );
    }
    let tables = groups.map(|group| format!("\n## {}\n{}", group.title, table(&group.rows)));
    let tables = tables.concat();
    format!("{INTRODUCTION}\n| Task | Commands |\n|---|---|\n{index}{EXIT_CODES}{tables}{sections}")
}

#[test]
fn the_reference_is_generated_from_the_command_line() {
    let page = page();
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/cli.md");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(&path).is_ok_and(|written| written == page),
        "docs/reference/cli.md is stale. Regenerate it with: \
         UPDATE_DOCS=1 cargo test -p mydatastore --lib cli::reference"
    );
}
