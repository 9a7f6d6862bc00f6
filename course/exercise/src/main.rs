//! `cargo exercise`: the student writes one piece of the database, in a copy of the source.
//!
//! **Invariants**
//!
//! 1. A student's copy is written once, by `start` or `copy`. Nothing changes it or builds in it
//!    afterwards.
//! 2. The repository holds neither blanks nor a second copy of a solution. An exercise is a list of
//!    function names and test names ([`catalog`]).

mod catalog;
mod check;
mod compile;
mod copy;
mod simulate;
mod sweep;
mod variants;
mod viewer;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, fs};

use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use clap::{Parser, Subcommand};

use catalog::{EXERCISES, Exercise};
use copy::WorkingCopy;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const EXAMPLE: &str = "\
Example:
  cargo exercise start write-quorum      makes exercises/write-quorum, with blank functions
  cargo exercise check write-quorum      after each edit
  cargo exercise simulate write-quorum   when the tests pass

See docs/learn/exercises.md, and docs/learn/research.md for `copy` and `sweep`.";

/// Write a piece of the database yourself. The project's tests and its simulator judge it.
#[derive(Parser)]
#[command(bin_name = "cargo exercise", after_help = EXAMPLE)]
struct Args {
    /// The directory of your copies. Default: `exercises` in the repository.
    #[arg(long, global = true)]
    dir: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Lists the exercises.
    List,
    /// Copies the source with one piece blank, and prints the task. An existing copy is kept.
    Start(Named),
    /// Runs the tests of the piece on your copy, and explains the first failure.
    Check(Named),
    /// Runs clusters with your code under random faults, and opens a failing seed in a browser.
    Simulate {
        #[command(flatten)]
        named: Named,
        /// Number of seeds.
        #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
        seeds: u32,
        /// First seed.
        #[arg(long, default_value_t = 1)]
        start: u32,
        /// Only writes the recording of a failing seed, and exits.
        #[arg(long)]
        no_open: bool,
    },
    /// Copies the whole source, for a change of your own. An existing copy is kept.
    Copy {
        /// The name of the copy, for `code=NAME` in a sweep.
        name: String,
    },
    /// Measures a workload on copies and on the original, as `mydatastore simulate` does.
    Sweep(sweep::SweepArgs),
}

#[derive(clap::Args)]
struct Named {
    /// The exercise.
    #[arg(value_name = "NAME", value_parser = exercise_parser())]
    exercise: &'static Exercise,
}

fn exercise_parser() -> impl clap::builder::TypedValueParser<Value = &'static Exercise> {
    let named = |name: String| EXERCISES.iter().find(|it| it.name == name).ok_or(name);
    PossibleValuesParser::new(EXERCISES.iter().map(|it| it.name)).try_map(named)
}

fn main() -> ExitCode {
    match run(Args::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}

/// Returns whether the student's code has passed, if it was judged.
fn run(args: Args) -> Result<bool> {
    let root = fs::canonicalize(Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."))?;
    if root.join(copy::TASK_FILE).exists() {
        return Err("run `cargo exercise` in the repository, not in your copy".into());
    }
    let dir = args.dir.unwrap_or_else(|| root.join("exercises"));
    let target = env::var_os("CARGO_TARGET_DIR").map_or(root.join("target"), PathBuf::from);
    let target = std::path::absolute(target)?.join("exercise");
    let places = variants::Places {
        root: &root,
        copies: &dir,
        target: &target,
    };
    match args.command {
        Command::List => list(&dir),
        Command::Start(Named { exercise }) => {
            let copy = WorkingCopy::of(exercise, &dir);
            match copy.exists() {
                true => println!("{copy} exists already. Your work in it is unchanged.\n"),
                false => copy.create(&root)?,
            }
            println!("{}", copy.task());
        }
        Command::Check(Named { exercise }) => {
            return check::check(exercise, &WorkingCopy::of(exercise, &dir).build(&target)?);
        }
        Command::Copy { name } => variants::create(&name, &places)?,
        Command::Sweep(args) => return sweep::sweep(args, &places),
        Command::Simulate {
            named,
            seeds,
            start,
            no_open,
        } => {
            let copy = WorkingCopy::of(named.exercise, &dir);
            let build = copy.build(&target)?;
            let seeds = u64::from(start)..u64::from(start) + u64::from(seeds);
            let Some(failure) = simulate::simulate(&copy, &build, seeds)? else {
                return Ok(true);
            };
            // Other checks may run while the student looks at the page.
            drop(build);
            if let Some(recording) = failure.recording.as_ref().filter(|_| !no_open) {
                viewer::serve(recording, &failure)?;
            }
            return Ok(false);
        }
    }
    Ok(true)
}

fn list(dir: &Path) {
    for exercise in EXERCISES {
        let is_started = WorkingCopy::of(exercise, dir).exists();
        let mark = if is_started { " (started)" } else { "" };
        println!("{:<14}{}{mark}", exercise.name, exercise.title);
    }
    println!("\nBegin with: cargo exercise start NAME");
    println!("To build a whole database instead: cargo new-database exercises/my-db");
}
