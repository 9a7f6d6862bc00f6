//! `mydatastore-judge`: judges a student's database in any language. It needs no other file.

mod page;
mod program;
mod starters;

use std::env;
use std::path::Path;
use std::process::ExitCode;

use mds_stages::host::{check_subject, help_of_check, print};

use program::Program;

const USAGE: &str = "\
Judges your own distributed database in a simulator, in any language.

mydatastore-judge new python|javascript|go DIRECTORY
    Creates a starter, with the goals of the stages and the protocol.

mydatastore-judge check STAGE|all [OPTION...] -- COMMAND...
    Runs the trials of a stage on your program, and explains the first failure.
    In COMMAND, {stage} stands for the number of the stage.
";

fn main() -> ExitCode {
    dispatch().unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::from(2)
    })
}

fn dispatch() -> Result<ExitCode, String> {
    let words = env::args_os().skip(1).map(|word| word.into_string());
    let words: Result<Vec<String>, _> = words.collect();
    let words = words.map_err(|word| format!("{word:?} is not UTF-8"))?;
    let mut parts = words.splitn(2, |word| word == "--");
    let own = parts.next().unwrap_or_default();
    let command = parts.next().unwrap_or_default();
    let wants_help = own.is_empty() || own.iter().any(|word| word == "--help" || word == "-h");
    let text = match Vec::from_iter(own.iter().map(String::as_str))[..] {
        _ if wants_help => format!("{USAGE}{}", help_of_check()),
        ["--version"] => format!("mydatastore-judge {}\n", env!("CARGO_PKG_VERSION")),
        ["check", ..] => return Ok(check_subject(&mut Program::new(command)?, &own[1..])),
        ["new", language, directory] => starters::create(language, Path::new(directory))?,
        ["new", ..] => return Err("name a language and a directory: new python my-db".to_owned()),
        _ => return Err(format!("unknown command `{}`: use new or check", own[0])),
    };
    print(&text)?;
    Ok(ExitCode::SUCCESS)
}
