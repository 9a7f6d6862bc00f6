"""What a changed file selects, in this workspace."""

import os
import re
import unittest
from pathlib import Path

from changed import CODE_READS, ROOT, STEPS, TESTS_READ, UnknownFile, output, select, workspace

CRATES = workspace()
#: Their tests read every Rust file.
READERS = {"mds-types", "mds-mutations"}


def tested(file: str) -> set[str]:
    return set(select([file], CRATES).get("tests", []))


def steps(file: str) -> set[str]:
    return set(select([file], CRATES))


class Selection(unittest.TestCase):
    def test_code_selects_its_crate_and_those_that_use_it(self) -> None:
        file = "crates/resp/src/lib.rs"
        self.assertLessEqual({"mds-resp", "mds-sim", "mydatastore"}, tested(file))
        self.assertFalse({"mds-storage", "mds-operator", "mds-stages"} & tested(file))
        self.assertLessEqual({"fmt", "lints", "sweeps", "soak-3", "differential"}, steps(file))

    def test_a_dev_dependency_selects_the_tests_of_its_users_and_no_more(self) -> None:
        file = "testing/testdb/src/lib.rs"
        self.assertIn("mds-resp", tested(file))
        self.assertNotIn("mds-sim", tested(file))
        self.assertNotIn("soak-3", steps(file))

    def test_a_test_selects_only_its_crate(self) -> None:
        for file in ("crates/storage/tests/formats.rs", "crates/storage/src/store/tests/salvage.rs"):
            self.assertEqual(tested(file), {"mds-storage", *READERS})
            self.assertIn("leveldb", steps(file))
            self.assertNotIn("soak-3", steps(file))

    def test_a_page_of_the_manual_selects_those_that_read_it(self) -> None:
        self.assertEqual(steps("CONTRIBUTING.md"), {"site"})
        self.assertEqual(tested("docs/kubernetes.md"), {"mds-operator", "mds-types"})

    def test_a_module_selects_the_programs_that_import_it(self) -> None:
        self.assertEqual(steps("e2e/random_commands.py"), {"python", "e2e-listed", "differential", "replicas"})

    def test_a_deleted_file_selects_the_check_of_links(self) -> None:
        self.assertIn("site", steps("fuzz/deleted"))
        self.assertNotIn("site", steps("fuzz/run"))

    def test_unknown_and_shared_files_select_everything(self) -> None:
        for file in ("new/file", "Cargo.lock", "Cargo.toml", ".cargo/config.toml", "clippy.toml", ".ci/run"):
            with self.subTest(file), self.assertRaises(UnknownFile):
                select(["README.md", file], CRATES)


class Tables(unittest.TestCase):
    def test_each_step_has_inputs(self) -> None:
        all_steps = set(output("bash", ".ci/run", "--dry-run").split())
        self.assertEqual(all_steps, {*STEPS, *steps("crates/types/src/lib.rs"), "binary"})

    def test_the_named_crates_and_programs_exist(self) -> None:
        named = {*CODE_READS, *TESTS_READ}.union(*({*it.code, *it.tests} for it in STEPS.values()))
        self.assertEqual(named - {crate.name for crate in CRATES}, set())
        self.assertEqual([file for it in STEPS.values() for file in it.programs if not (ROOT / file).exists()], [])

    def test_a_file_that_a_crate_names_by_a_relative_path_selects_that_crate(self) -> None:
        named = {
            (crate.name, file)
            for crate in CRATES
            for source in (ROOT / crate.folder).rglob("*.rs")
            for file in files_named_in(source, ROOT / crate.folder)
        }
        self.assertIn(("mds-commands", "docs/reference/commands.md"), named)
        self.assertEqual([(name, file) for name, file in sorted(named) if name not in tested(file)], [])


def files_named_in(source: Path, folder: Path) -> list[str]:
    """The files outside the folder that the source names with `../`. Named folders, and Cargo.lock, are left out."""
    literals = re.findall(r'"/?(\.\./[\w./-]+)"', source.read_text())
    paths = [Path(os.path.normpath(start / literal)) for literal in literals for start in (source.parent, folder)]
    outside = [path for path in paths if path.is_relative_to(ROOT) and not path.is_relative_to(folder)]
    return [str(path.relative_to(ROOT)) for path in outside if path.is_file() and path.name != "Cargo.lock"]
