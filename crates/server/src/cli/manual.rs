//! `completion` and `man`: what shells and readers of manuals are told of the command line. Both
//! come from the same description as `--help`.

use std::path::PathBuf;

use clap::{Args, CommandFactory};
use clap_complete::Shell;
use mds_cli::output::{self, Failure};

use super::Cli;

/// Arguments of `completion`.
#[derive(Args, Debug)]
pub(super) struct CompletionArgs {
    /// The shell to generate completions for
    shell: Shell,
}

/// Arguments of `man`.
#[derive(Args, Debug)]
pub(super) struct ManArgs {
    /// Write one page per command into this directory, instead of printing the main page
    #[arg(value_name = "FOLDER")]
    folder: Option<PathBuf>,
}

pub(super) fn completion(args: &CompletionArgs) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "mydatastore", &mut script);
    output::print(&script)
}

pub(super) fn man(args: &ManArgs) -> Result<(), Failure> {
    match &args.folder {
        Some(folder) => {
            std::fs::create_dir_all(folder)?;
            clap_mangen::generate_to(Cli::command(), folder)?;
        }
        None => {
            let mut page = Vec::new();
            clap_mangen::Man::new(Cli::command()).render(&mut page)?;
            output::print(&page)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Descriptions of the command line are made of many parts: that all shells take them is not a
    /// matter of course.
    #[test]
    fn each_shell_and_the_manual_know_every_command() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Some(dir.path().to_owned());
        man(&ManArgs { folder }).unwrap();
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "mydatastore", &mut script);
            let script = String::from_utf8(script).unwrap();
            for command in Cli::command().get_subcommands() {
                let name = command.get_name();
                assert!(script.contains(name), "{shell}: {name}");
                let page = dir.path().join(format!("mydatastore-{name}.1"));
                assert!(page.exists(), "{name}");
            }
        }
    }
}
