//! Creates a student's crate, and then fills it with copies of the solutions that have one mistake
//! each. So the solutions themselves need no switches, and all mistakes share one build.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::mistakes::{MISTAKES, Mistake};
use crate::program::{Program, Verdict};

#[test]
#[ignore = "it builds a student's crate; CI runs it with the exercises"]
fn each_exercise_mistake_gets_its_verdict() {
    let student = Student::new("stages");
    let starter = student.build().check(1, "mine", &[]);
    assert_eq!(starter.code, 1, "{}", starter.printed);
    let text = include_str!("../../../../docs/learn/build-your-own.md");
    assert!(text.contains(&starter.printed), "{}", starter.printed);

    student.plant_mistakes();
    let program = student.build();
    let mut wrong = String::new();
    for mistake in MISTAKES {
        let verdict = program.check(mistake.stage, mistake.name, &[]);
        if verdict.code != 1 || !verdict.printed.contains(mistake.verdict) {
            let Mistake {
                name,
                verdict: expected,
                ..
            } = mistake;
            wrong += &format!("\n{name}: expected `{expected}`, got:\n{}", verdict.printed);
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

struct Student {
    directory: PathBuf,
    target: PathBuf,
}

impl Student {
    fn new(folder: &str) -> Student {
        let scratch = Path::new(env!("CARGO_TARGET_TMPDIR")).join(folder);
        let student = Student {
            directory: scratch.join("my-db"),
            target: scratch.join("target"),
        };
        if student.directory.exists() {
            fs::remove_dir_all(&student.directory).unwrap();
        }
        let create = || {
            let mut cargo = student.cargo(Path::new(env!("CARGO_MANIFEST_DIR")));
            // The command only copies files, so an optimised build would be wasted.
            cargo.env("CARGO_PROFILE_DEV_OPT_LEVEL", "0");
            Verdict::of(cargo.arg("new-database").arg(&student.directory))
        };
        let created = create();
        assert_eq!(created.code, 0, "{}", created.printed);
        assert_eq!(create().code, 2, "a student's work was overwritten");
        student
    }

    fn cargo(&self, directory: &Path) -> Command {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.current_dir(directory);
        cargo.env("CARGO_TARGET_DIR", &self.target);
        cargo.env("CARGO_NET_OFFLINE", "true");
        cargo
    }

    fn build(&self) -> Program {
        // Optimising dozens of databases would take longer than it saves.
        let unoptimised = "profile.dev.package.my-database.opt-level=0";
        let mut cargo = self.cargo(&self.directory);
        let built = Verdict::of(cargo.args(["build", "--config", unoptimised]));
        assert_eq!(built.code, 0, "{}", built.printed);
        assert!(!built.printed.contains("warning"), "{}", built.printed);
        Program(self.target.join("debug/my-database"))
    }

    fn plant_mistakes(&self) {
        let solutions = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
        let source = self.directory.join("src");
        let mut modules = String::from("#![allow(warnings)]\n");
        let mut systems = String::new();
        for (number, mistake) in MISTAKES.iter().enumerate() {
            let (module, node) = solution_of(mistake.stage);
            let copy = source.join(format!("mistake_{number}"));
            copy_directory(&solutions, &copy);
            edit(&copy, mistake);
            modules += &format!("mod mistake_{number} {{ mod ring; pub(crate) mod {module}; }}\n");
            let name = mistake.name;
            systems += &format!("System::of::<mistake_{number}::{module}::{node}>({name:?}),\n");
        }
        let main = format!(
            "{modules}use mds_stages::System;\n\
             fn main() -> std::process::ExitCode {{ mds_stages::main(&[{systems}]) }}\n"
        );
        fs::write(source.join("main.rs"), main).unwrap();
    }
}

/// The module and the type of a stage's solution.
fn solution_of(stage: u32) -> (&'static str, &'static str) {
    match stage {
        1 => ("one_copy", "OneCopy"),
        2 => ("leader", "Replica"),
        3 => ("consistent_hashing", "Shard"),
        4 => ("quorums", "Replica"),
        5 => ("dynamo", "WithTimestamps"),
        6 => ("dynamo", "WithVersionVectors"),
        7 => ("dynamo", "WithMerkleTrees"),
        8 => ("paxos", "Replica"),
        9 => ("gossip", "Member"),
        _ => ("raft", "Server"),
    }
}

fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let copy = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_directory(&entry.path(), &copy);
        } else {
            fs::copy(entry.path(), copy).unwrap();
        }
    }
}

fn edit(source: &Path, mistake: &Mistake) {
    let file = source.join(mistake.file);
    let mut text = fs::read_to_string(&file).unwrap();
    for (correct, wrong) in mistake.edits {
        let name = mistake.name;
        assert_eq!(text.matches(correct).count(), 1, "{name}: `{correct}`");
        text = text.replace(correct, wrong);
    }
    fs::write(file, text).unwrap();
}
