//! Sets `MDS_VERSION`, the text of `--version`: the release, and the commit if it is known.
//!
//! No other crate depends on this one, so a new commit rebuilds only this crate.

use std::env;
use std::path::Path;
use std::process::Command;

/// Names the commit of a build without a git checkout, such as that of a container image.
const COMMIT_VARIABLE: &str = "MDS_COMMIT";

fn main() {
    println!("cargo::rerun-if-env-changed={COMMIT_VARIABLE}");
    let given = env::var(COMMIT_VARIABLE).ok().filter(|it| !it.is_empty());
    let commit = given.or_else(checked_out_commit);
    let suffix = commit.map(|it| format!(" ({it})")).unwrap_or_default();
    let release = env!("CARGO_PKG_VERSION");
    println!("cargo::rustc-env=MDS_VERSION={release}{suffix}");
}

fn checked_out_commit() -> Option<String> {
    // A source archive may have been unpacked inside another project's checkout.
    if !Path::new("../../.git").exists() {
        return None;
    }
    // `HEAD` changes with the branch, and its reflog with every commit.
    for name in ["HEAD", "logs/HEAD"] {
        let path = rev_parse(&["--git-path", name])?;
        // Cargo would treat a missing file as changed in every build.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    rev_parse(&["--short=8", "HEAD"])
}

fn rev_parse(arguments: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    let output = git.arg("rev-parse").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
