//! The `mds-sim` commands in the course's chapter on simulation work as they are written.

use std::process::Command;

const CHAPTER: &str = include_str!("../../../../docs/learn/13-simulation.md");

#[test]
#[ignore = "a long sweep of seeds, which .ci/run runs"]
fn the_commands_of_the_chapter_on_simulation_succeed() {
    let lines = CHAPTER.lines();
    let commands: Vec<&str> = lines
        .filter_map(|line| line.strip_prefix("cargo run --release -p mds-sim -- "))
        .collect();
    assert!(!commands.is_empty());
    for arguments in commands {
        let output = Command::new(env!("CARGO_BIN_EXE_mds-sim"))
            .args(arguments.split_whitespace())
            .current_dir(env!("CARGO_TARGET_TMPDIR"))
            .output()
            .unwrap();
        assert!(output.status.success(), "{arguments}: {output:?}");
    }
}
