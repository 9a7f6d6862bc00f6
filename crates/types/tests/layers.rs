//! The groups of the simulator form a line: each imports only from those before it.

#![allow(clippy::unwrap_used, reason = "this is a test")]

use std::fs;
use std::path::{Path, PathBuf};

/// The modules of `testing/sim/src/lib.rs`, in their order.
const GROUPS: [&str; 6] = ["random", "checks", "world", "workloads", "runs", "teaching"];

#[test]
fn no_group_of_the_simulator_imports_a_later_one() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testing/sim/src");
    let library = fs::read_to_string(root.join("lib.rs")).unwrap();
    let declared = library.lines().filter_map(|line| {
        let rest = line.trim_start_matches("pub ").strip_prefix("mod ")?;
        rest.strip_suffix(';')
    });
    let mut expected = GROUPS;
    expected.sort_unstable();
    assert_eq!(
        Vec::from_iter(declared),
        expected,
        "give each module a place in GROUPS"
    );

    let mut found = String::new();
    for (place, group) in GROUPS.iter().enumerate() {
        let allowed = &GROUPS[..=place];
        for file in sources(&root.join(group)) {
            let source = fs::read_to_string(&file).unwrap();
            let name = file.strip_prefix(&root).unwrap().display();
            for line in forbidden_lines(&source, allowed) {
                found +=
                    &format!("\ntesting/sim/src/{name}:{line}: may import only from {allowed:?}");
            }
        }
    }
    assert!(found.is_empty(), "{found}\n");
}

#[test]
fn an_import_of_a_later_group_is_found() {
    let source = "use crate::checks::oracle;
        use crate::runs::World;
        fn run(settings: &crate::Settings) {}
        use crate::{checks, runs};
        use super::super::runs::World;
        use super::env::Env; // Unlike crate::runs.
        pub(crate) use crate::world::env;";
    assert_eq!(forbidden_lines(source, &["checks", "world"]), [2, 3, 4, 5]);
}

/// The Rust files of a module, which is a directory or a single file.
fn sources(module: &Path) -> Vec<PathBuf> {
    if !module.is_dir() {
        return vec![module.with_extension("rs")];
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(module).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() || path.extension().is_some_and(|extension| extension == "rs") {
            files.extend(sources(&path));
        }
    }
    files
}

/// The numbers of the lines with a path that leaves the allowed groups. A path from `crate` has to
/// name its group, because a re-export of the root would hide it.
fn forbidden_lines(source: &str, allowed: &[&str]) -> Vec<usize> {
    let mut lines = Vec::new();
    for (number, line) in (1..).zip(source.lines()) {
        let code = line.split("//").next().unwrap_or_default();
        let from_root = names_behind(code, "crate::");
        let from_above = names_behind(code, "super::").filter(|name| GROUPS.contains(name));
        if from_root
            .chain(from_above)
            .any(|name| !allowed.contains(&name))
        {
            lines.push(number);
        }
    }
    lines
}

/// The name that follows each occurrence of a prefix. It is empty before a brace or a star.
fn names_behind<'a>(code: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    let ends_name = |symbol: char| !symbol.is_alphanumeric() && symbol != '_';
    let rests = code.split(prefix).skip(1);
    rests.filter_map(move |rest| rest.split(ends_name).next())
}
