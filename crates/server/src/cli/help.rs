//! The top-level help, which lists the commands by task. clap alone prints them as one list.

use clap::{Command, CommandFactory};

use super::Cli;

/// Each task, and the names of its commands.
#[rustfmt::skip]
const TASKS: [(&str, &str); 10] = [
    ("Run a node",               "start token haproxy serve init config healthcheck level"),
    ("Read and write keys",      "get put set del incr scan redis ping"),
    ("Monitor a cluster",        "status database hotkeys bigkeys slowlog clients disk profile"),
    ("Back up and move data",    "backup import export handover"),
    ("Control access",           "user cert"),
    ("Resize a cluster",         "ring plan join leave reweigh rezone quorums transition"),
    ("Recover from lost nodes",  "replace remove exclude reform"),
    ("Compare replicas",         "replicas digest epochs verify"),
    ("Experiment and benchmark", "lab course simulate bench"),
    ("Set up your shell",        "completion man"),
];

/// Each task with those of its commands that this build has.
pub(super) fn tasks(root: &Command) -> impl Iterator<Item = (&'static str, Vec<&Command>)> {
    TASKS.into_iter().map(move |(task, names)| {
        let commands = names.split(' ').filter_map(|it| root.find_subcommand(it));
        (task, commands.collect())
    })
}

/// The definition of the command line, with the grouped help.
pub(super) fn command() -> Command {
    let root = Cli::command();
    let styles = root.get_styles();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (task, commands) in tasks(&root) {
        template += &format!("\n{header}{task}:{header:#}\n");
        for command in commands {
            let name = command.get_name();
            let about = command.get_about().cloned().unwrap_or_default();
            template += &format!("  {literal}{name:<11}{literal:#}  {about}\n");
        }
    }
    let options = "Options (login and TLS apply to commands that connect to a node)";
    template += &format!("\n{header}{options}:{header:#}\n{{options}}{{after-help}}");
    root.help_template(template)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_lists_every_command_once() {
        let words = ["mydatastore", "--help"].map(Into::into).to_vec();
        let help = crate::cli::options::parse(words).unwrap_err().to_string();
        assert!(help.contains("\nRun a node:\n  start "), "{help}");
        for command in Cli::command().get_subcommands() {
            let start = format!("  {} ", command.get_name());
            let lines = Vec::from_iter(help.lines().filter(|line| line.starts_with(&start)));
            assert_eq!(lines.len(), 1, "{start}: add it to one of TASKS");
            // clap does not wrap the text of a template.
            assert!(lines[0].len() <= 100, "too long: {}", lines[0]);
        }
    }
}
