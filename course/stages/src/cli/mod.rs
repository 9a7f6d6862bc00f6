//! The command line of a student's program.

mod arguments;
mod check;
mod subject;
mod supervisor;
mod sweep;

use std::env;
use std::io::{self, ErrorKind, Write as _};
use std::process::ExitCode;

use crate::judge::stages::STAGES;
use crate::system::System;
use arguments::Arguments;
use subject::Crate;
pub use subject::{Setup, Subject};

const OPTIONS_OF_CHECK: &str = "
    --trace                       also prints every message, timer and record of that failure
    --open                        also draws it in a browser
    --json                        prints a line of JSON for each stage instead
    --seeds COUNT                 runs so many seeds of each trial
    --first-seed SEED             begins with this seed (default: 1)
    --timeout SECONDS             the time limit of one call of a node (default: 3)
";

const USAGE: &str = "\
Judges and measures your database in a simulator. The goals are in docs/learn/build-your-own.md.

cargo run -- check STAGE|all      runs the trials of a stage, and explains the first failure
    --system NAME                 judges this system, and not the first";

const USAGE_OF_SWEEP: &str = "
cargo run -- sweep SCENARIO       measures a workload, such as 'ops=500&partition=2000'
    --vary NAME=VALUES            runs each value; the first --vary is the chart's x axis
    --over-time MS                makes time the x axis, in windows of this length
    --seeds COUNT                 runs of each combination (default: 10)
    --plot METRICS                the metrics of the table and the chart, separated by commas
    --out NAME                    writes NAME.csv and NAME.svg
    --title TITLE                 names the chart
    --force                       replaces these files if they exist
    --jobs COUNT                  runs at a time (default: the number of cores)
";

/// How a command has ended, unless it was wrong.
enum Outcome {
    Success,
    /// The student's code has failed.
    Failure,
}

/// Runs the command line. Exits with 0 on success, 1 if the code fails, and 2 for a wrong command.
pub fn main(systems: &[System]) -> ExitCode {
    exit_code(dispatch(systems))
}

/// Runs `check` with the words that follow that command. The exit codes are those of [`main`].
pub fn check_subject(subject: &mut impl Subject, words: &[String]) -> ExitCode {
    exit_code(check::run(subject, Arguments::new(words)))
}

/// The options of `check` and the list of stages, to follow a line about that command.
pub fn help_of_check() -> String {
    let mut text = format!("{OPTIONS_OF_CHECK}\nStages:\n");
    for (number, stage) in (1..).zip(&STAGES) {
        text += &format!("{number:4}  {}\n", stage.title);
    }
    text
}

/// Writes to standard output. A reader such as `head` may close it early.
///
/// # Errors
/// Writing has failed for another reason.
pub fn print(text: &str) -> Result<(), String> {
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(format!("cannot write the output: {error}"))
        }
        _ => Ok(()),
    }
}

fn exit_code(result: Result<Outcome, String>) -> ExitCode {
    match result {
        Ok(Outcome::Success) => ExitCode::SUCCESS,
        Ok(Outcome::Failure) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}

fn dispatch(systems: &[System]) -> Result<Outcome, String> {
    let words = env::args_os().skip(1).map(|word| word.into_string());
    let words: Result<Vec<String>, _> = words.collect();
    let words = words.map_err(|word| format!("{word:?} is not UTF-8"))?;
    let wants_help = words.iter().any(|word| word == "--help" || word == "-h");
    let Some((command, rest)) = words.split_first().filter(|_| !wants_help) else {
        print(&format!("{USAGE}{}{USAGE_OF_SWEEP}", help_of_check()))?;
        return Ok(Outcome::Success);
    };
    match command.as_str() {
        "check" => {
            let mut arguments = Arguments::new(rest);
            let chosen = arguments.value("--system")?;
            check::run(&mut Crate { systems, chosen }, arguments)
        }
        "sweep" => sweep::run(systems, Arguments::new(rest)),
        _ => Err(format!("unknown command `{command}`: use check or sweep")),
    }
}
