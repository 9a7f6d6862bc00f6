#!/usr/bin/env python3
"""Runs the programs in examples/, to which docs/clients.md links, against a lab, and fails if one of them does.

    python3 e2e/clients/examples.py BINARY [LANGUAGE...]

Each needs the library that docs/reference/clients.md names. Languages that are not installed are left out, with a
message. .NET is never tried.
"""

from __future__ import annotations

import argparse
import contextlib
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent))
from harness import LabProcess

HERE = Path(__file__).resolve().parent
EXAMPLES = HERE / "examples"
#: So that a lab on the usual ports can run beside this one.
OFFSET = 5_700
CARGO = """
[package]
name = "example"
edition = "2024"
[workspace]
[dependencies]
redis = { version = "1", features = ["cluster"] }
"""
INSTALL = ["npm", "install", "--no-audit", "--no-fund", "--no-package-lock", "--silent"]
JARS = ["mvn", "-q", "dependency:copy-dependencies"]
ASSERT = ["-d", "zend.assertions=1", "-d", "assert.exception=1"]
#: By language: its example, the file that it is copied to, and the commands that make it ready and run it.
LANGUAGES = {
    "python": ("example.py", "example.py", [[sys.executable, "example.py"]]),
    "node": ("example.mjs", "example.mjs", [INSTALL, ["node", "example.mjs"]]),
    "go": ("example.go", "example.go", [["go", "run", "-mod=mod", "example.go"]]),
    "java": ("Example.java", "Example.java", [JARS, ["java", "-cp", "target/dependency/*", "Example.java"]]),
    "ruby": ("example.rb", "example.rb", [["ruby", "example.rb"]]),
    "php": ("example.php", "example.php", [["php", *ASSERT, "example.php"]]),
    "rust": ("example.rs", "src/main.rs", [["cargo", "run", "--quiet"]]),
}


def program(example: str) -> str:
    """The text of an example, for the ports of this lab."""
    text = (EXAMPLES / example).read_text()
    return re.sub(r"\b[67]10\d\b", lambda port: str(int(port.group()) + OFFSET), text)


def fails(language: str, work: Path) -> bool:
    example, file, commands = LANGUAGES[language]
    missing = [command[0] for command in commands if shutil.which(command[0]) is None]
    if missing:
        print(f"{language}: left out, there is no {missing[0]}", flush=True)
        return False
    folder = work / language
    # What a language's dependencies are is said beside its load generator.
    for manifest in ("package.json", "go.mod", "pom.xml"):
        if (HERE / language / manifest).exists():
            folder.mkdir(exist_ok=True)
            shutil.copy(HERE / language / manifest, folder)
    (folder / file).parent.mkdir(parents=True, exist_ok=True)
    (folder / file).write_text(program(example))
    if language == "rust":
        (folder / "Cargo.toml").write_text(CARGO)
    for command in commands:
        ended = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
        if ended.returncode:
            print(f"{language}: FAILS\n{ended.stdout}{ended.stderr}", flush=True)
            return True
    print(f"{language}: runs", flush=True)
    return False


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("language", nargs="*", choices=[*LANGUAGES, []])
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="mds-examples-") as folder, contextlib.ExitStack() as stack:
        LabProcess(options.binary, Path(folder), OFFSET, stack)
        failed = [language for language in options.language or LANGUAGES if fails(language, Path(folder))]
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
