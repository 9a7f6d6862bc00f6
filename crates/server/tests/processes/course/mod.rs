//! Runs the `console` blocks of the course in `docs/learn` against a real lab, in order.
//!
//! Every command has to succeed and print what its page shows. `docs/learn/README.md` explains the
//! notation. The lab differs from the student's only in its ports, its shorter epochs and its
//! longer request timeout.

mod site;
mod student;
mod transcript;

use std::fs;
use std::path::{Path, PathBuf};

use self::student::Student;
use crate::cluster::lab::Lab;

fn course() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/learn")
}

/// The directory that the course's README gives to its lab, and its other arguments.
fn lab_arguments() -> (String, String) {
    let readme = fs::read_to_string(course().join("README.md")).unwrap();
    let mut lines = readme.lines();
    let line = lines.find_map(|line| line.strip_prefix("cargo run --release -- lab "));
    let (arguments, dir) = (line.unwrap().split_once(" --dir "))
        .expect("the project's README leaves a lab of three nodes in the default directory");
    (dir.to_owned(), arguments.to_owned())
}

fn start_lab() -> Lab {
    let (_, arguments) = lab_arguments();
    let mut arguments: Vec<&str> = arguments.split_whitespace().collect();
    arguments.extend(["--epoch-interval-ms", "1000"]);
    let settings = [("MYDATASTORE_REQUEST_TIMEOUT_MS", "20000")];
    Lab::start_set("course", &arguments, &settings)
}

/// Pages with one mistake each, and the line that has to be reported.
const WRONG_PAGES: [(&str, usize); 6] = [
    ("$ mds put cart milk\n$ mds get cart\nbread", 3),
    ("$ mds put cart milk --no-such-flag", 2),
    ("$ mds get missing; echo \"exit code $?\"\nexit code 0", 2),
    ("$ metric no_such_metric 1", 2),
    (
        "127.0.0.1:7101> set cart milk\n127.0.0.1:7102> get cart\n\"bread\"",
        2,
    ),
    ("127.0.0.1:7101> no-such-command", 2),
];

#[test]
#[ignore = "a long test, which .ci/run runs"]
fn the_course_works_as_written_and_mistakes_are_reported() {
    let lab = start_lab();
    let helpers = fs::read_to_string(course().join("helpers.sh")).unwrap();

    for (block, line) in WRONG_PAGES {
        let page = format!("```console\n{block}\n```");
        let result = Student::new(&lab, &helpers).follow(&transcript::parse(&page));
        assert_eq!(result.map_err(|(line, _)| line), Err(line), "{block}");
    }

    let files = fs::read_dir(course()).unwrap();
    let mut pages: Vec<PathBuf> = files.map(|file| file.unwrap().path()).collect();
    pages.retain(|path| path.extension().is_some_and(|extension| extension == "md"));
    pages.sort();
    for path in pages {
        let name = path.file_name().unwrap().to_str().unwrap();
        let steps = transcript::parse(&fs::read_to_string(&path).unwrap());
        let is_chapter = name.starts_with(char::is_numeric);
        assert!(!is_chapter || !steps.is_empty(), "{name}: console blocks");
        // A new shell for each page, so that no chapter depends on the variables of another.
        if let Err((line, problem)) = Student::new(&lab, &helpers).follow(&steps) {
            panic!("docs/learn/{name}:{line}: {problem}");
        }
        for node in 1..=5 {
            lab.wait_ready(node);
        }
    }
    lab.stop();
}
