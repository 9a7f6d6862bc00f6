//! `cargo new-database DIRECTORY`: creates the crate in which a student builds a database.

use std::path::{Component, Path, PathBuf};
use std::process::ExitCode;
use std::{env, fs, io, iter};

const USAGE: &str = "usage: cargo new-database DIRECTORY, such as exercises/my-db";

const MAIN: &str = include_str!("../../template/main.rs");
const MANIFEST: &str = include_str!("../../template/manifest.toml");
const TASK: &str = include_str!("../../template/TASK.txt");

fn main() -> ExitCode {
    let arguments: Vec<PathBuf> = env::args_os().skip(1).map(PathBuf::from).collect();
    let directory = match &arguments[..] {
        [directory] if !directory.to_string_lossy().starts_with('-') => directory,
        _ => {
            eprintln!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    if let Err(error) = create(directory) {
        eprintln!("error: cannot create {}: {error}", directory.display());
        return ExitCode::from(2);
    }
    println!("Created {}.\n\n{TASK}", directory.display());
    ExitCode::SUCCESS
}

/// Fails if the directory exists, so that it never overwrites a student's work.
fn create(directory: &Path) -> io::Result<()> {
    if let Some(parent) = directory.parent() {
        fs::create_dir_all(parent)?;
    }
    fs::create_dir(directory)?;
    let framework = fs::canonicalize(env!("CARGO_MANIFEST_DIR"))?;
    let framework = relative_path(&fs::canonicalize(directory)?, &framework);
    let manifest = MANIFEST.replace("\"FRAMEWORK\"", &format!("{framework:?}"));
    fs::create_dir(directory.join("src"))?;
    fs::write(directory.join("src/main.rs"), MAIN)?;
    fs::write(directory.join("Cargo.toml"), manifest)?;
    fs::write(directory.join(".gitignore"), "/target\n")?;
    fs::write(directory.join("TASK.txt"), TASK)
}

/// A relative path still works when the repository is moved, with the student's crate in it.
fn relative_path(from: &Path, to: &Path) -> PathBuf {
    let pairs = from.components().zip(to.components());
    let shared = pairs.take_while(|(left, right)| left == right).count();
    let upwards = iter::repeat_n(Component::ParentDir, from.components().count() - shared);
    upwards.chain(to.components().skip(shared)).collect()
}
