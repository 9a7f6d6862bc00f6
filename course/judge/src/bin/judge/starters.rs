//! The command `new`.

use std::path::Path;
use std::{fs, io};

/// The name and the content of a file.
type File = (&'static str, &'static str);

/// The files of these names, in a folder relative to this crate.
macro_rules! files {
    ($folder:literal: $($name:literal),+) => {
        &[$(($name, include_str!(concat!("../../../", $folder, "/", $name)))),+]
    };
}

const PAGES: &[File] = files!("../../docs/learn": "build-your-own.md", "stage-protocol.md");

struct Starter {
    language: &'static str,
    /// The student edits the first.
    files: &'static [File],
    check: &'static str,
}

const STARTERS: [Starter; 3] = [
    Starter {
        language: "python",
        files: files!("starters/python": "database.py", "mds.py"),
        check: if cfg!(windows) {
            "mydatastore-judge check 1 -- python database.py"
        } else {
            "mydatastore-judge check 1 -- python3 database.py"
        },
    },
    Starter {
        language: "javascript",
        files: files!("starters/javascript": "database.js", "mds.js", "run.js", "package.json"),
        check: "mydatastore-judge check 1 -- node run.js database.js",
    },
    Starter {
        language: "go",
        files: files!("starters/go": "database.go", "mds.go", "go.mod"),
        check: "go build && mydatastore-judge check 1 -- ./database",
    },
];

/// Returns what to tell the student.
pub(crate) fn create(language: &str, directory: &Path) -> Result<String, String> {
    let starter = STARTERS.iter().find(|starter| starter.language == language);
    let starter = starter.ok_or(format!(
        "no starter for `{language}`: use python, javascript or go"
    ))?;
    let shown = directory.display();
    write(starter, directory).map_err(|error| format!("cannot create {shown}: {error}"))?;
    let (source, _) = starter.files[0];
    Ok(format!(
        "Created {shown}. The goals are in build-your-own.md, and your code is in {source}.\n\
         In that directory, run:\n\n  {}\n",
        starter.check
    ))
}

/// Fails if the directory exists, so that it never overwrites a student's work.
fn write(starter: &Starter, directory: &Path) -> io::Result<()> {
    if let Some(parent) = directory.parent() {
        fs::create_dir_all(parent)?;
    }
    fs::create_dir(directory)?;
    let mut files = starter.files.iter().chain(PAGES);
    files.try_for_each(|(name, content)| fs::write(directory.join(name), content))
}
