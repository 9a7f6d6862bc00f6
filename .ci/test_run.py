"""The arguments of .ci/run, in a small repository whose `cargo` only notes how it is called."""

import json
import os
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

CARGO = """#!/bin/sh
[ "$1" = metadata ] && exec cat "$STUB/metadata"
echo "${CARGO_INCREMENTAL:-incremental} $*" >>"$STUB/calls"
[ -e "$STUB/fails-$1" ] && cat "$STUB/fails-$1" && exit 1
echo "test result: ok. 2 passed; 0 failed; 1 ignored"
"""


class Run(unittest.TestCase):
    def setUp(self) -> None:
        self.stub = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.root = self.stub / "repository"
        shutil.copytree(Path(__file__).parent, self.root / ".ci")
        (self.stub / "cargo").write_text(CARGO)
        (self.stub / "cargo").chmod(0o755)
        packages = [
            {"name": name, "manifest_path": f"/{name}/Cargo.toml", "targets": [], "dependencies": []}
            for name in ("one", "two", "three")
        ]
        (self.stub / "metadata").write_text(json.dumps({"workspace_root": "/", "packages": packages}))
        self.write("README.md", "cargo test-database # all\n")
        self.write(".gitignore", "/target\n")
        self.write("one/data", "text")
        self.git("init", "--quiet", "--initial-branch", "main")
        self.commit()

    def write(self, file: str, text: str) -> None:
        (self.root / file).parent.mkdir(exist_ok=True)
        (self.root / file).write_text(text)

    def git(self, *arguments: str) -> None:
        settings = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
        subprocess.run(["git", *settings, *arguments], cwd=self.root, check=True)

    def commit(self) -> None:
        self.git("add", "--all")
        self.git("commit", "--quiet", "--message", "A change")

    def ci(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        (self.stub / "calls").write_text("")
        environment = {"PATH": f"{self.stub}:{os.environ['PATH']}", "STUB": str(self.stub)}
        command = ["bash", ".ci/run", *arguments]
        return subprocess.run(command, cwd=self.root, env=environment, text=True, capture_output=True)

    def selection(self, *arguments: str) -> list[str]:
        result = self.ci("--dry-run", *arguments)
        self.assertEqual((result.returncode, self.calls()), (0, []), result.stderr)
        return result.stdout.splitlines()

    def calls(self) -> list[str]:
        return (self.stub / "calls").read_text().splitlines()

    def test_only_the_named_steps_run_and_are_summed_up(self) -> None:
        result = self.ci("fmt", "typo")
        self.assertEqual((result.returncode, self.calls()), (2, []))
        self.assertRegex(result.stderr, r"(?s)\n  soak-3 +the soak test on three nodes\n.*no step 'typo'")
        result = self.ci("chapters", "fmt")
        self.assertEqual(result.returncode, 0)
        self.assertEqual([call.split()[:2] for call in self.calls()], [["incremental", "fmt"], ["incremental", "test"]])
        self.assertTrue(result.stdout.endswith("\n4 passed, 0 failed, 2 skipped\n"), result.stdout)

    def test_each_listed_step_has_a_command(self) -> None:
        script = (self.root / ".ci/run").read_text()
        commands = re.findall(r"(?:^ *|if |&& )(?:run|beside) ([a-z][\w-]*) ", script, re.MULTILINE)
        self.assertEqual(self.selection(), commands)

    def test_a_step_brings_what_it_needs(self) -> None:
        self.assertEqual(self.selection("browser-stages"), ["binary", "site", "browser-stages"])

    def test_lints_do_not_wait_for_tests_that_are_not_selected(self) -> None:
        self.assertEqual(self.ci("lints").returncode, 0)
        self.assertEqual([call.split()[1] for call in self.calls()], ["clippy", "doc"])

    def test_failed_repeats_the_failed_steps_and_crates_until_they_pass(self) -> None:
        (self.stub / "fails-test-database").write_text("error: test failed, to rerun pass `-p two --lib`\n")
        self.assertEqual(self.ci("fmt", "tests").returncode, 1)
        self.assertEqual(self.ci("fmt").returncode, 0)
        self.assertEqual(self.ci("failed").returncode, 0)
        self.assertEqual(self.calls(), ["incremental test --locked -p two --no-fail-fast"])
        self.assertEqual(self.selection("failed"), [])

    def test_failed_includes_the_steps_that_a_failed_build_has_left_out(self) -> None:
        (self.stub / "fails-test").touch()
        self.assertEqual(self.ci("fmt", "soak-3").returncode, 1)
        self.assertEqual(self.selection("failed"), ["binary", "soak-3"])

    def test_changed_sees_untracked_modified_renamed_and_committed_files(self) -> None:
        self.assertEqual(self.selection("changed"), [])
        self.git("branch", "base")
        self.write("three/new", "text")
        self.assertIn("tests three", self.selection("changed"))
        self.commit()
        self.write("one/data", "other text")
        self.assertIn("tests one", self.selection("changed"))
        self.assertIn("tests one three", self.selection("changed", "--base", "base"))
        self.git("checkout", "--quiet", "-b", "work")
        self.commit()
        self.assertIn("tests one", self.selection("changed"))
        self.git("branch", "--quiet", "--set-upstream-to", "base")
        self.assertIn("tests one three", self.selection("changed"))
        (self.root / "two").mkdir()
        self.git("mv", "one/data", "two/data")
        self.assertIn("tests one two", self.selection("changed", "--base", "HEAD"))

    def test_an_unknown_file_selects_all_and_an_unknown_base_is_refused(self) -> None:
        self.write("unknown", "text")
        self.assertEqual(self.selection("changed"), self.selection())
        result = self.ci("changed", "--base", "no-such-commit")
        self.assertEqual((result.returncode, self.calls()), (2, []))
