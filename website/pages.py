#!/usr/bin/env python3
"""Copies the Markdown pages into a folder for mdBook, with a table of contents and with links that work on the site.

    website/pages.py FOLDER

FOLDER/course must hold the output of `mydatastore course`. Both copies of each chapter get the code that it cites.

The table of contents follows the links of docs/README.md, and for the course those of docs/learn/README.md. A page
under docs/ that neither names is an error, and so is a link to a file that does not exist.
"""

import os
import re
import shutil
import sys
from pathlib import Path

from excerpts import with_code

ROOT = Path(__file__).resolve().parent.parent
FRONT = ROOT / "README.md"
MANUAL = ROOT / "docs/README.md"
COURSE = ROOT / "docs/learn/README.md"
REPOSITORY = os.environ.get("MDS_REPOSITORY", "").rstrip("/")
#: The course's experiments on the page of a lab. The site has recordings of them.
LAB = "http://127.0.0.1:8101/#/lab"
#: These screens run the simulator or a real cluster, so they have no recording.
NEEDS_LAB = re.compile(rf"{LAB}/(free|living)\b")
#: Only the site has the page of the stages, so the Markdown files cannot link to it.
PLACE_FOR_STAGES = "<!-- the site links to its page of the stages here -->"
STAGE_HEADING = re.compile(r"^## Stage (\d+): .*", re.MULTILINE)
LINK = r"(?P<image>!?)\[(?P<text>(?:[^\[\]]|\[[^\[\]]*\])*)\]\((?P<target>[^\s)]+)\)"
#: Code comes first, so that what looks like a link in it is left alone.
CODE_OR_LINK = re.compile(
    rf"^ *(?P<fence>```+)(?s:.*?)^ *(?P=fence)|(?P<ticks>`+)(?s:.+?)(?P=ticks)|{LINK}|<(?P<lab>{LAB}[^>]*)>",
    re.MULTILINE,
)


def heading(page: Path) -> str:
    return next(line[2:] for line in page.read_text().splitlines() if line.startswith("# "))


def listed(index: Path, candidates: set[Path]) -> dict[Path, tuple[str, str]]:
    """The pages that an index names, in order, each with its section and title.

    The first link of a table row lists a page. So does any other link to a page that has no row.
    """
    links = []
    section = ""
    for line in index.read_text().splitlines():
        if line.startswith("## "):
            section = line[3:]
        for position, link in enumerate(re.finditer(LINK, line)):
            page = (index.parent / link["target"].partition("#")[0]).resolve()
            if page in candidates:
                links.append((page, section, link["text"], position == 0 and line.startswith("|")))
    with_row = {page for page, _, _, is_row in links if is_row}
    pages: dict[Path, tuple[str, str]] = {}
    for page, section, text, is_row in links:
        if is_row or page not in with_row:
            pages.setdefault(page, (section, text if is_row else heading(page)))
    return pages


def place(page: Path) -> Path:
    """Where a page is in the book."""
    return page.relative_to(ROOT).with_name("index.md" if page.name == "README.md" else page.name)


def summary(pages: set[Path]) -> str:
    manual = listed(MANUAL, pages - {FRONT, MANUAL})
    course = listed(COURSE, {page for page in pages if COURSE.parent in page.parents} - manual.keys())
    rest = sorted(pages - {FRONT, MANUAL} - manual.keys() - course.keys())
    if unlisted := [str(page.relative_to(ROOT)) for page in rest if page.parent != ROOT]:
        sys.exit(f"neither docs/README.md nor docs/learn/README.md lists {', '.join(unlisted)}")
    manual |= {page: ("More", heading(page)) for page in rest}

    lines = [f"- [Overview]({place(FRONT)})", f"- [All pages]({place(MANUAL)})"]
    current = ""
    for page, (section, title) in manual.items():
        if section != current:
            lines.append(f"\n# {section}\n")
            current = section
        lines.append(f"- [{title}]({place(page)})")
        if page == COURSE:
            lines += [f"  - [{heading(chapter)}]({place(chapter)})" for chapter in course]
    return "\n".join(["# Summary\n", *lines, ""])


def with_links_of_site(page: Path, text: str, pages: set[Path], out: Path, errors: list[str]) -> str:
    """The text of a page. Copies the files that it needs beside the pages."""

    def relative(path: Path | str) -> str:
        return os.path.relpath(ROOT / path, page.parent)

    def recorded(address: str) -> str:
        return relative("course/index.html") + address[address.index("#") :]

    def rewrite(link: re.Match[str]) -> str:
        if link["lab"]:
            return f"`{link['lab']}` ([recorded on this site]({recorded(link['lab'])}))"
        target = link["target"]
        if target and NEEDS_LAB.match(target):
            return f"{link['text']} (needs a [lab]({relative(place(COURSE))}#set-up))"
        if target and target.startswith(LAB):
            return f"[{link['text']}]({recorded(target)})"
        if not target or re.match(r"#|[a-z]+:", target):
            return link[0]
        name, mark, anchor = target.partition("#")
        file = (page.parent / name).resolve()
        if not file.exists() or not file.is_relative_to(ROOT):
            errors.append(f"{page.relative_to(ROOT)} links to {name}, which is not in the repository")
            return link[0]
        path = file.relative_to(ROOT)
        if file in pages:
            address = relative(place(file)) + mark + anchor
        elif link["image"] or file.suffix in (".png", ".svg", ".csv"):
            (out / path).parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(file, out / path)
            address = name
        elif REPOSITORY:
            address = f"{REPOSITORY}/{'tree' if file.is_dir() else 'blob'}/HEAD/{path}{mark}{anchor}"
        elif file.is_dir():
            return link["text"]
        else:
            # Browsers show a .txt file, and learn its encoding from the byte order mark. mdBook would change ".md".
            copy = Path("source", f"{path}.txt".replace(".md.txt", ".txt"))
            (out / copy).parent.mkdir(parents=True, exist_ok=True)
            (out / copy).write_text(file.read_text(), encoding="utf-8-sig")
            address = relative(copy)
        return f"{link['image']}[{link['text']}]({address})"

    return CODE_OR_LINK.sub(rewrite, text)


def with_links_to_stages(text: str, root: str) -> str:
    """`root` leads from the page to the top of the site."""
    if PLACE_FOR_STAGES not in text:
        return text
    address = f"{root}/stages/index.html"
    text = text.replace(PLACE_FOR_STAGES, f"[**Do the stages in your browser**]({address}), with nothing to install.")
    return STAGE_HEADING.sub(rf"\g<0>\n\n[Do this stage in your browser]({address}?stage=\1).", text)


def link_to_manual(course: Path) -> None:
    """Adds links to the course's header. `mydatastore course` writes none, because its output has no manual."""
    before, controls, after = course.read_text().partition('<div class="via">')
    if not controls:
        sys.exit(f"the header of {course} has no place for the link to the manual")
    links = '<a href="../stages/index.html">Stages</a><a href="../index.html">Manual</a>'
    course.write_text(before + controls + links + after)


def main(out: Path) -> None:
    pages = {*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")}
    errors: list[str] = []
    for page in sorted(pages):
        text = page.read_text()
        if page.parent == COURSE.parent:
            text = with_code(page, errors)
            # The course takes a link that begins with "../" for a path in the repository.
            (out / "course/ui/learn" / f"{page.name}.txt").write_text(with_links_to_stages(text, "./../../.."))
        (out / place(page)).parent.mkdir(parents=True, exist_ok=True)
        text = with_links_of_site(page, text, pages, out, errors)
        (out / place(page)).write_text(with_links_to_stages(text, os.path.relpath(ROOT, page.parent)))
    if errors:
        sys.exit("\n".join(errors))
    (out / "SUMMARY.md").write_text(summary(pages))
    link_to_manual(out / "course/index.html")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(Path(sys.argv[1]))
