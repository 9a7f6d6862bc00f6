"""Prints the steps of .ci/run that the changed files can affect: python3 .ci/changed.py [BASE]

Each line has a step, and for some steps the crates to run it on. If no table here knows a file, the only line is `all`.
In the patterns, `*` also matches `/`.
"""

import json
import re
import subprocess
import sys
from collections.abc import Iterable
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
SERVER = "mydatastore"
MANIFESTS = "*/Cargo.toml"
PAGE = "crates/http/page/*"
COURSE = "docs/learn/*"


@dataclass(frozen=True)
class Inputs:
    """What a step depends on."""

    files: tuple[str, ...] = ()
    #: Python programs. The modules that they import count too.
    programs: tuple[str, ...] = ()
    #: Crates whose library or binary the step uses.
    code: tuple[str, ...] = ()
    #: Crates of which the step runs tests.
    tests: tuple[str, ...] = ()


#: `select` has the steps that take crates. .ci/run adds `binary` where a step needs it.
STEPS = {
    "fmt": Inputs(files=("*.rs", "rustfmt.toml")),
    "figures": Inputs(files=("benches/*", "README.md", "docs/benchmarks.md", "docs/images/*")),
    "release-features": Inputs(files=(MANIFESTS,)),
    "test-features": Inputs(files=(MANIFESTS, ".ci/check-features")),
    "licences": Inputs(files=(MANIFESTS, "deny.toml", ".ci/tool")),
    "workflows": Inputs(files=(".github/*", ".ci/*", "deploy/*", "website/*build")),
    "e2e-listed": Inputs(files=("e2e/*", ".ci/check-e2e", ".ci/nightly", ".github/workflows/nightly.yml")),
    "selection": Inputs(files=(".ci/*", "*.rs", MANIFESTS)),
    "python": Inputs(files=("*.py", "*.pyi", "ruff.toml", ".ci/*", "deploy/*", "e2e/k8s/*")),
    "chapters": Inputs(tests=(SERVER,)),
    "sweeps": Inputs(tests=("mds-sim",)),
    "planted-bugs": Inputs(tests=("mds-sim",)),
    "soak-1": Inputs(programs=("e2e/soak.py",), code=(SERVER,)),
    "soak-3": Inputs(programs=("e2e/soak.py",), code=(SERVER,)),
    "beyond-memory": Inputs(programs=("e2e/beyond_memory.py",), code=(SERVER,)),
    "page": Inputs(
        files=("e2e/page/*", "website/stages/*", "course/stages/page/*", "course/judge/starters/*", COURSE,
               ".ci/npm-install"),
        code=(SERVER,),
    ),
    "site": Inputs(files=("*.md", "docs/*", "website/*", ".ci/npm-install", ".ci/tool"), code=(SERVER, "mds-judge")),
    "browser-stages": Inputs(files=("e2e/page/*", "website/stages/*", ".ci/npm-install"), code=("mds-judge",)),
    "starters": Inputs(tests=("mds-judge",)),
    "alerts": Inputs(files=("deploy/prometheus/*",)),
    # The exercises name unit tests of these crates.
    "exercises": Inputs(files=("crates/protocol/src/*", "crates/types/src/*"), tests=("mds-exercise", "mds-solutions")),
    "readme": Inputs(
        files=("README.md", "docs/start.md"), programs=("e2e/readme.py", "e2e/haproxy.py"), code=(SERVER,)
    ),
    "leveldb": Inputs(code=(SERVER,), tests=("mds-storage",)),
    "minio": Inputs(tests=(SERVER,)),
    "redis": Inputs(
        files=("docs/from-redis.md", "docs/reference/*"),
        programs=("e2e/redis_conf.py", "e2e/takeover.py", "e2e/transfer.py"),
        tests=(SERVER, "mds-commands", "mds-exec"),
    ),
    "differential": Inputs(programs=("e2e/differential.py",), code=(SERVER,)),
    "replicas": Inputs(programs=("e2e/replica.py",), code=(SERVER,)),
}

#: Files outside a crate that are part of its code. Cargo's graph does not have them.
CODE_READS = {
    "mds-judge": (PAGE, "course/stages/page/*", "docs/learn/build-your-own.md", "docs/learn/stage-protocol.md"),
    "mds-testcluster": ("crates/transfer/src/tests/fixtures/*",),
    "mds-viewer": (PAGE,),
}

#: Files outside a crate that its tests read. The binary embeds the course, but only serves it.
TESTS_READ = {
    # The README has the command that runs the tests, and docs/differences.md names blocks of golden scripts.
    "mds-types": ("*.rs", "docs/*", "README.md", PAGE, "crates/resp/testscripts/*", "crates/commands/testdata/*"),
    "mds-mutations": ("*.rs",),
    "mds-commands": ("docs/reference/commands.md",),
    "mds-transfer": ("testing/testcluster/*",),
    "mds-http": (COURSE, "docs/reference/metrics.md"),
    "mds-sim": ("docs/learn/13-simulation.md", "crates/http/page/experiments.json"),
    SERVER: (COURSE, "docs/reference/bench.md", "docs/reference/cli.md", "deploy/image/Dockerfile"),
    "mds-operator": ("deploy/*", "docs/kubernetes.md", "crates/server/src/config/fields.rs"),
    "mds-exercise": ("docs/learn/exercises.md", PAGE),
    "mds-stages": ("docs/learn/build-your-own.md",),
    "mds-solutions": (COURSE,),
}

#: Files of a crate that only its own tests use.
TEST_FILES = ("tests/*", "examples/*", "src/tests/*", "src/*/tests/*", "src/tests.rs", "src/*/tests.rs")
#: Files that can affect any step, although a pattern above matches them.
SHARED = (".ci/run", ".ci/selection.sh", ".ci/steps.sh")
#: Files that no step reads.
UNREAD = ("LICENSE", ".dockerignore", "dev.sh", "fuzz/*")


@dataclass(frozen=True)
class Crate:
    name: str
    folder: str
    has_library: bool
    dependencies: frozenset[str]
    dev_dependencies: frozenset[str]


class UnknownFile(Exception):
    """A file that may affect any step."""


def output(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, text=True, stdout=subprocess.PIPE, check=True).stdout


def workspace() -> list[Crate]:
    metadata = json.loads(output("cargo", "metadata", "--format-version", "1", "--no-deps", "--offline"))
    return [
        Crate(
            name=package["name"],
            folder=f"{Path(package['manifest_path']).parent.relative_to(metadata['workspace_root'])}/",
            has_library=any("lib" in target["kind"] for target in package["targets"]),
            dependencies=frozenset(it["name"] for it in package["dependencies"] if it["kind"] != "dev"),
            dev_dependencies=frozenset(it["name"] for it in package["dependencies"] if it["kind"] == "dev"),
        )
        for package in metadata["packages"]
    ]


def default_base() -> str:
    branch = output("git", "rev-parse", "--symbolic-full-name", "HEAD").strip()
    return output("git", "for-each-ref", "--format=%(upstream:short)", branch).strip() or "main"


def changed_files(base: str) -> set[str]:
    """A renamed file counts under both names."""
    tracked = output("git", "diff", "--name-only", "--no-renames", "-z", "--merge-base", base, "--")
    untracked = output("git", "ls-files", "--others", "--exclude-standard", "-z")
    return set(filter(None, (tracked + untracked).split("\0")))


def matches(file: str, patterns: Iterable[str]) -> bool:
    return any(fnmatchcase(file, pattern) for pattern in patterns)


def with_imports(programs: Iterable[str]) -> set[str]:
    """The programs, and the modules beside them that they import, directly or not."""
    found: set[str] = set()
    pending = [Path(program) for program in programs]
    while pending:
        file = pending.pop()
        if str(file) not in found:
            found.add(str(file))
            source = (ROOT / file).read_text() if (ROOT / file).exists() else ""
            modules = re.findall(r"^ *(?:from|import) (\w+)", source, re.MULTILINE)
            pending += [file.with_name(f"{module}.py") for module in modules]
    return found


def with_dependents(names: set[str], crates: list[Crate]) -> set[str]:
    grown = names | {crate.name for crate in crates if crate.dependencies & names}
    return names if grown == names else with_dependents(grown, crates)


def select(files: Iterable[str], crates: list[Crate]) -> dict[str, list[str]]:
    """The affected steps, each with its crates if it takes any."""
    patterns = {name: {*inputs.files, *with_imports(inputs.programs)} for name, inputs in STEPS.items()}
    steps: set[str] = set()
    code: set[str] = set()
    tests: set[str] = set()
    for file in files:
        owner = next((crate for crate in crates if file.startswith(crate.folder)), None)
        reading_steps = {name for name in STEPS if matches(file, patterns[name])}
        reading_code = {name for name, read in CODE_READS.items() if matches(file, read)}
        reading_tests = {name for name, read in TESTS_READ.items() if matches(file, read)}
        is_known = owner or reading_steps or reading_code or reading_tests or matches(file, UNREAD)
        if not is_known or file in SHARED:
            raise UnknownFile(file)
        if owner and matches(file.removeprefix(owner.folder), TEST_FILES):
            tests.add(owner.name)
        elif owner:
            code.add(owner.name)
        # The manual may link to any file.
        if not (ROOT / file).exists():
            steps.add("site")
        steps |= reading_steps
        code |= reading_code
        tests |= reading_tests

    code = with_dependents(code, crates)
    tests |= code | {crate.name for crate in crates if crate.dev_dependencies & code}
    steps |= {name for name, inputs in STEPS.items() if code & {*inputs.code} or tests & {*inputs.tests}}
    libraries = tests & {crate.name for crate in crates if crate.has_library}
    on_crates = {"build": tests, "lints": tests, "tests": tests, "long-tests": libraries}
    selection: dict[str, list[str]] = {name: [] for name in sorted(steps)}
    return selection | {name: sorted(names) for name, names in on_crates.items() if names}


def main() -> None:
    try:
        base = sys.argv[1] if len(sys.argv) > 1 else default_base()
        files = changed_files(base)
        print(f"files that differ from {base}: {len(files)}", file=sys.stderr)
        for name, crates in select(sorted(files), workspace()).items():
            print(name, *crates)
    except UnknownFile as file:
        print(f"{file} can affect any step", file=sys.stderr)
        print("all")
    except subprocess.CalledProcessError as error:
        sys.exit(f"cannot tell what has changed: `{' '.join(error.cmd)}` has failed")


if __name__ == "__main__":
    main()
