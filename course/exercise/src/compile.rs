//! Compiles a student's copy.
//!
//! All exercises share one target directory. Cargo cannot tell two copies of a workspace apart
//! there, and would take the build of one for the build of another. So a copy is first mirrored to
//! one fixed directory, where only the files that differ get a new time.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::Result;
use crate::copy::{mirror, shown};

/// The shortest time from an edit to a verdict. Blank functions would cause many warnings.
/// A copy that was started with 0.5.0 has a profile `test` of its own.
const SETTINGS: [(&str, &str); 6] = [
    ("CARGO_PROFILE_DEV_OPT_LEVEL", "0"),
    ("CARGO_PROFILE_TEST_OPT_LEVEL", "0"),
    ("CARGO_PROFILE_TEST_DEBUG_ASSERTIONS", "true"),
    ("CARGO_PROFILE_DEV_DEBUG", "false"),
    ("CARGO_INCREMENTAL", "1"),
    ("RUSTFLAGS", "-Awarnings"),
];

/// The shared build directory, while no other process uses it.
pub(crate) struct Build {
    /// Cargo's target directory.
    pub(crate) target: PathBuf,
    /// The copy that it holds.
    copy: PathBuf,
    /// The mirror of the copy.
    source: PathBuf,
    _lock: File,
}

impl Build {
    /// Waits until nothing else is built in `target`.
    pub(crate) fn lock(target: &Path) -> Result<Build> {
        fs::create_dir_all(target)?;
        let lock = File::create(target.join("lock"))?;
        if lock.try_lock().is_err() {
            eprintln!("Waiting for another `cargo exercise` to finish");
            lock.lock()?;
        }
        Ok(Build {
            target: target.to_owned(),
            copy: PathBuf::new(),
            source: target.join("source"),
            _lock: lock,
        })
    }

    /// Makes it hold the sources in this directory.
    pub(crate) fn hold(&mut self, copy: &Path) -> Result<()> {
        self.copy = shown(copy).to_owned();
        let unreadable = |error| format!("cannot read {}: {error}", self.copy.display());
        Ok(mirror(copy, &self.source).map_err(unreadable)?)
    }

    /// Builds `mds-sim`, and returns its path.
    pub(crate) fn simulator(&self) -> Result<PathBuf> {
        self.cargo(&["build", "-p", "mds-sim", "--bin", "mds-sim"])?;
        Ok(self.target.join("debug/mds-sim"))
    }

    /// Runs Cargo and shows its messages. Returns the test program that it names, if any.
    ///
    /// # Errors
    /// If the code does not compile.
    pub(crate) fn cargo(&self, arguments: &[&str]) -> Result<Option<PathBuf>> {
        let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into()));
        cargo.args(arguments).args(["--color", "never"]);
        cargo.current_dir(&self.source).envs(SETTINGS);
        cargo.env("CARGO_TARGET_DIR", &self.target);
        let spawned = cargo.stderr(Stdio::piped()).spawn();
        let mut child = spawned.map_err(|error| format!("cannot run cargo: {error}"))?;
        let messages = BufReader::new(child.stderr.take().ok_or("cargo has no output")?);
        let mut program = None;
        for line in messages.lines().map_while(std::io::Result::ok) {
            let executable = line.trim().strip_prefix("Executable ");
            match executable.and_then(|it| it.split_once(" (")?.1.strip_suffix(')')) {
                Some(path) => program = Some(self.source.join(path)),
                None => eprintln!("{}", self.with_paths_of_copy(&line)),
            }
        }
        match child.wait()?.success() {
            true => Ok(program),
            false => Err("the build has failed: see the messages above".into()),
        }
    }

    /// Makes the paths in a message lead to the student's files, not to the solution.
    pub(crate) fn with_paths_of_copy(&self, message: &str) -> String {
        let relative = message.replace(&format!("{}/", self.source.display()), "");
        // In one pass, because the path of the copy may have these names too.
        let in_copy = |piece: &str| {
            let mut folders = ["crates/", "course/", "testing/"].into_iter();
            match folders.find(|folder| piece.ends_with(folder)) {
                Some(folder) => piece.replace(folder, &self.copy.join(folder).to_string_lossy()),
                None => piece.to_owned(),
            }
        };
        relative.split_inclusive('/').map(in_copy).collect()
    }
}
