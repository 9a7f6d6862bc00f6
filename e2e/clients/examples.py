#!/usr/bin/env python3
"""Runs the examples of docs/clients.md against a lab, and fails if one of them does.

    python3 e2e/clients/examples.py BINARY [LANGUAGE...]

The code of a language's section is one program. It needs what the page says. Languages that are not installed are
left out, with a message. .NET is never tried.
"""

from __future__ import annotations

import argparse
import re
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
PAGE = HERE.parents[1] / "docs" / "clients.md"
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
#: By language: the mark of its code, the file that it is put in, and the commands that make it ready and run it.
LANGUAGES = {
    "python": ("python", "example.py", [[sys.executable, "example.py"]]),
    "node": ("js", "example.mjs", [INSTALL, ["node", "example.mjs"]]),
    "go": ("go", "example.go", [["go", "run", "-mod=mod", "example.go"]]),
    "java": ("java", "Example.java", [JARS, ["java", "-cp", "target/dependency/*", "Example.java"]]),
    "ruby": ("ruby", "example.rb", [["ruby", "example.rb"]]),
    "php": ("php", "example.php", [["php", *ASSERT, "example.php"]]),
    "rust": ("rust", "src/main.rs", [["cargo", "run", "--quiet"]]),
}


def program(mark: str) -> str:
    """The example in one language, for the ports of this lab."""
    # The blocks before this heading are fragments of settings.
    _, libraries = PAGE.read_text().split("\n## Libraries\n")
    blocks = re.findall(rf"```{mark}\n(.*?)```", libraries, re.DOTALL)
    if not blocks:
        sys.exit(f"{PAGE} has no example marked `{mark}`")
    return re.sub(r"\b[67]10\d\b", lambda port: str(int(port.group()) + OFFSET), "\n".join(blocks))


def fails(language: str, work: Path) -> bool:
    mark, file, commands = LANGUAGES[language]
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
    (folder / file).write_text(program(mark))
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
    with tempfile.TemporaryDirectory(prefix="mds-examples-") as folder:
        work = Path(folder)
        command = [str(options.binary.resolve()), "lab", "--dir", str(work / "lab"), "--port-offset", str(OFFSET)]
        with open(work / "lab.log", "wb") as log:
            lab = subprocess.Popen(command, stdout=log, stderr=log)
        try:
            while "ready:" not in (work / "lab.log").read_text():
                if lab.poll() is not None:
                    sys.exit((work / "lab.log").read_text())
                time.sleep(0.1)
            failed = [language for language in options.language or LANGUAGES if fails(language, work)]
        finally:
            lab.terminate()
            lab.wait()
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
