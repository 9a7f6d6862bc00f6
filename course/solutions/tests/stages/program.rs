//! Runs a program that calls `mds_stages::main`.

use std::path::PathBuf;
use std::process::Command;

pub(crate) struct Program(pub(crate) PathBuf);

pub(crate) struct Verdict {
    pub(crate) code: i32,
    /// Standard output, and then standard error.
    pub(crate) printed: String,
}

impl Program {
    pub(crate) fn solutions() -> Program {
        Program(env!("CARGO_BIN_EXE_mds-solutions").into())
    }

    pub(crate) fn run(&self, words: &[&str]) -> Verdict {
        Verdict::of(Command::new(&self.0).args(words))
    }

    pub(crate) fn check(&self, stage: u32, system: &str, options: &[&str]) -> Verdict {
        let words = ["check", &stage.to_string(), "--system", system];
        self.run(&[&words, options].concat())
    }
}

impl Verdict {
    pub(crate) fn of(command: &mut Command) -> Verdict {
        let output = command.output().unwrap();
        Verdict {
            code: output.status.code().unwrap(),
            printed: String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        }
    }
}
