//! Generates `docs/reference/cli.md` from the definition of the command line, and compares them.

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

/// The section of a command, followed by those of its subcommands.
fn section(command: &Command, heading: &str, connection: &[String]) -> String {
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

    // Options that many commands share are described once.
    let is_setting = |it: &&Arg| it.get_help_heading() == Some("Node configuration");
    let mut own = rows(command.get_arguments().filter(|it| !is_setting(it)));
    let connects = connection.iter().all(|row| own.contains(row));
    own.retain(|row| !connects || !connection.contains(row));
    text += &table(&own);
    if connects {
        text += "\nIt takes the [connection options](#connection-options).\n";
    }
    if command.get_arguments().any(|it| is_setting(&it)) {
        text += "\nIt takes every [setting of a node](configuration.md) as an option.\n";
    }

    if let Some(after) = command.get_after_help() {
        text += &paragraphs(&after.to_string());
    }
    for below in command.get_subcommands() {
        if below.get_name() != "help" {
            text += &section(below, &format!("{heading}#"), connection);
        }
    }
    text
}

fn page() -> String {
    let mut root = Cli::command();
    root.build();
    // `ping` has the options of `NodeArgs`, and no others.
    let connection = rows(root.find_subcommand("ping").unwrap().get_arguments());
    let (mut index, mut sections) = (String::new(), String::new());
    for (task, commands) in help::tasks(&root) {
        let names = commands.iter().map(|command| command.get_name());
        let links = Vec::from_iter(names.map(|name| format!("[`{name}`](#{name})")));
        index += &format!("| {task} | {} |\n", links.join(", "));
        sections += &format!("\n## {task}\n");
        sections.extend(commands.iter().map(|it| section(it, "###", &connection)));
    }
    format!(
        "{INTRODUCTION}\n| Task | Commands |\n|---|---|\n{index}{EXIT_CODES}\n\
         ## Connection options\n{}{sections}",
        table(&connection)
    )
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
