//! Which options a command accepts, and where they may stand.
//!
//! **Invariants**
//!
//! 1. A command declares the options that it uses, and accepts no others. Its help, its manual page
//!    and shell completion come from the same declaration.
//! 2. An option in front of a command's name is moved behind it before parsing, so it is used or
//!    refused exactly as if it had been written there.

use std::ffi::OsString;

use clap::error::{ContextKind, ErrorKind};
use clap::{Command, FromArgMatches};

use super::Cli;

/// Options by which users try to give a node a password.
const PASSWORD_OPTIONS: [&str; 4] = ["user", "password-file", "password", "requirepass"];

/// Options by which users try to give a node a certificate.
const TLS_OPTIONS: [&str; 3] = ["ca", "cert", "cert-key"];

/// Parses a command line, which begins with the program's name. If a command names keys and its
/// node is a Redis URL, that node is asked which keys the URL stands for.
///
/// # Errors
/// What is wrong with it; also help and version, as clap has them.
pub(super) fn parse(words: Vec<OsString>) -> Result<Cli, clap::Error> {
    parse_with(&super::help::command(), words)
}

fn parse_with(root: &Command, words: Vec<OsString>) -> Result<Cli, clap::Error> {
    // Redis takes `--requirepass PW` as one word too, and an error would echo it.
    let mut words = Vec::from_iter(
        words
            .into_iter()
            .flat_map(super::process_list::split_secret_option),
    );
    if words
        .get(1)
        .and_then(|word| word.to_str())
        .is_some_and(is_for_redis_server)
    {
        words.insert(1, "start".into());
    }
    let (path, mut words) = behind_the_name(root, words);
    if let [_, command] = path[..]
        && command.get_name() == "start"
    {
        words = crate::start::wrap_directives(command, words);
    }
    if let [_, command] = path[..]
        && command
            .get_arguments()
            .any(|option| option.get_id() == "db")
        && let Ok(matches) = command.clone().try_get_matches_from(&words[1..])
        && let Some(database) = mds_cli::keyspace::of_url(&matches)
    {
        words.insert(path.len(), format!("--db={database}").into());
    }
    let matches = root.clone().try_get_matches_from(words);
    let cli = matches.and_then(|matches| Cli::from_arg_matches(&matches));
    cli.map_err(|error| {
        let message = refused_option(&error).and_then(|option| advice(&path, &option));
        let message = message.or_else(|| advice_for_word(&path, &error));
        message.map_or(error, |message| {
            clap::Error::raw(ErrorKind::UnknownArgument, format!("{message}\n"))
        })
    })
}

/// Whether a first argument is one of `redis-server`. A container gets it in the place of `start`.
fn is_for_redis_server(word: &str) -> bool {
    match word.strip_prefix("--").and_then(|it| it.split('=').next()) {
        Some(option) => option != "user" && crate::start::is_directive(option),
        None => word.ends_with(".conf"),
    }
}

/// The commands that a line names, from the root down, and the line with all options behind the
/// last of these names.
fn behind_the_name(root: &Command, words: Vec<OsString>) -> (Vec<&Command>, Vec<OsString>) {
    let (mut path, mut command) = (vec![root], root);
    let mut words = words.into_iter().peekable();
    let mut line: Vec<OsString> = words.next().into_iter().collect();
    let mut options = Vec::new();
    while command.has_subcommands()
        && let Some(word) = words.peek().and_then(|word| word.to_str())
    {
        if let Some(named) = command.find_subcommand(word) {
            command = named;
            path.push(named);
            line.extend(words.next());
            continue;
        }
        let Some(option) = word.strip_prefix("--") else {
            break;
        };
        let (name, value) = option.split_once('=').unzip();
        let mut declared = path.iter().flat_map(|command| command.get_arguments());
        let Some(found) = declared.find(|one| one.get_long() == name.or(Some(option))) else {
            break;
        };
        let has_further_word = value.is_none() && found.get_action().takes_values();
        options.extend(words.by_ref().take(1 + usize::from(has_further_word)));
    }
    // Without a subcommand nothing runs, and that is what the user has to be told.
    if !command.is_subcommand_required_set() {
        line.extend(options);
    }
    line.extend(words);
    (path, line)
}

/// What to do instead of a word that a user of Redis types.
fn advice_for_word(path: &[&Command], error: &clap::Error) -> Option<String> {
    let word = error.get(ContextKind::InvalidSubcommand);
    let word = word.or(error.get(ContextKind::InvalidArg))?.to_string();
    let advice = match (path.last()?.get_name(), word.as_str()) {
        ("mydatastore", "version") => "Run `mydatastore --version`.",
        ("mydatastore", "restore") => "Run `mydatastore backup restore`.",
        ("mydatastore" | "serve", _) if word.ends_with(".conf") => {
            "To use a configuration file of Redis, run `mydatastore start FILE`."
        }
        _ => return None,
    };
    Some(format!("unexpected argument '{word}'. {advice}"))
}

/// The name of the long option that an error is about, if it is refused as unknown.
fn refused_option(error: &clap::Error) -> Option<String> {
    let word = error.get(ContextKind::InvalidArg)?.to_string();
    let name = word.strip_prefix("--")?.split('=').next()?;
    (error.kind() == ErrorKind::UnknownArgument).then(|| name.to_owned())
}

/// What to do instead, where the option shows what the user wants.
fn advice(path: &[&Command], option: &str) -> Option<String> {
    let name = |path: &[&Command]| {
        let names: Vec<&str> = path.iter().map(|command| command.get_name()).collect();
        names.join(" ")
    };
    let declares = |command: &&Command| {
        let mut arguments = command.get_arguments();
        arguments.any(|one| one.get_long() == Some(option))
    };
    let command = name(path);
    let sets_up_nodes = matches!(
        command.as_str(),
        "mydatastore start" | "mydatastore serve" | "mydatastore config" | "mydatastore lab"
    );
    let instead = match path.iter().position(declares) {
        _ if sets_up_nodes && PASSWORD_OPTIONS.contains(&option) => {
            "Passwords are stored in the cluster, not in a node's configuration. To require one, \
             use `mydatastore start --password-file FILE`, or start the cluster and run \
             `mydatastore user set --new-password default`"
                .to_owned()
        }
        None if matches!(command.as_str(), "mydatastore" | "mydatastore serve")
            && crate::start::is_directive(option) =>
        {
            "It is an option of Redis, which `mydatastore start` accepts".to_owned()
        }
        _ if sets_up_nodes && TLS_OPTIONS.contains(&option) => {
            "It is a client option. For TLS on a node, use --tls-cert-file, --tls-key-file, \
             --tls-ca-file and --tls-clients"
                .to_owned()
        }
        Some(0) => "It applies only to commands that log in to a node. Omit it".to_owned(),
        Some(owner) => format!(
            "It applies only to `{}` without a subcommand. Omit it",
            name(&path[..=owner])
        ),
        None => return None,
    };
    Some(format!("`{command}` does not use --{option}. {instead}."))
}

#[cfg(test)]
mod tests;
