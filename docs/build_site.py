"""Builds the manual's site with mdBook, and checks its links.

usage: python3 docs/build_site.py

The pages link to files outside docs/, but mdBook reads a single folder. So the pages of SUMMARY.md, and the files that they
link to, are copied to one folder with the repository's layout. Each relative link then works both as a file and on the site.
"""

import html
import os
import re
import shutil
import subprocess
import sys
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import quote, unquote, urlsplit

ROOT = Path(__file__).resolve().parent.parent
DOCS = ROOT / "docs"
SUMMARY = DOCS / "SUMMARY.md"
# The same folders as in book.toml.
SOURCE = ROOT / "target/docs/source"
SITE = ROOT / "target/docs/site"

LINK = re.compile(r"\]\(([^)\s]+)\)")


def main() -> None:
    pages = linked_files(SUMMARY)
    linked = {file for page in pages for file in linked_files(page)}
    markdown = {file for file in linked if file.suffix == ".md" and file.is_file()} | set(DOCS.rglob("*.md"))
    exit_on([f"{file.relative_to(ROOT)} is not in docs/SUMMARY.md" for file in sorted(markdown - pages - {SUMMARY})])
    # A redirect would hide these from `broken_links`, but they are broken where the pages are read as files.
    links = [(page, file) for page in sorted(pages) for file in sorted(linked_files(page))]
    missing = [(page, file) for page, file in links if file.suffix == ".md" and not file.exists()]
    exit_on([f"{page.relative_to(ROOT)} links to {file.relative_to(ROOT)}, which does not exist" for page, file in missing])
    copy_sources(pages | linked)
    exit_on(["mdbook failed"] if subprocess.run(["mdbook", "build", DOCS], check=False).returncode else [])
    exit_on(broken_links(pages))
    print(f"The manual is in {(SITE / 'index.html').relative_to(ROOT)}")


def exit_on(errors: list[str]) -> None:
    if errors:
        sys.exit("\n".join(f"docs: {error}" for error in errors))


def target_of(link: str, page: Path) -> Path | None:
    """The file that a link on the page refers to, or None for another site."""
    url = urlsplit(link)
    if url.scheme or url.netloc:
        return None
    return Path(os.path.normpath(page.parent / unquote(url.path))) if url.path else page


def linked_files(page: Path) -> set[Path]:
    if not page.is_file():
        exit_on([f"docs/SUMMARY.md lists {page.relative_to(ROOT)}, which does not exist"])
    targets = (target_of(link, page) for link in LINK.findall(page.read_text(encoding="utf-8")))
    return {target for target in targets if target and target.is_relative_to(ROOT)}


def copy_sources(paths: set[Path]) -> None:
    """Fills SOURCE. A path that does not exist is left out, and `broken_links` reports it with its page."""
    shutil.rmtree(SOURCE, ignore_errors=True)
    for path in paths:
        if path.is_dir():
            copy_folder(path)
        elif path.is_file():
            copy_file(path)
    summary = LINK.sub(lambda link: f"]({os.path.relpath(DOCS / link[1], ROOT)})", SUMMARY.read_text(encoding="utf-8"))
    (SOURCE / "SUMMARY.md").write_text(summary, encoding="utf-8")


def copy_file(file: Path) -> None:
    copy = SOURCE / file.relative_to(ROOT)
    copy.parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(file, copy)


def copy_folder(folder: Path) -> None:
    """Copies a folder and lists it in an index page. Only tracked files count, because the examples generate keys."""
    tracked = subprocess.check_output(["git", "ls-files", "-z"], cwd=folder, text=True).split("\0")
    names = [name for name in tracked if name and not name.endswith(".md")]
    for name in names:
        copy_file(folder / name)
    if names:
        title = html.escape(str(folder.relative_to(ROOT)))
        items = "".join(f'<li><a href="{quote(name)}">{html.escape(name)}</a></li>' for name in names)
        index = f'<!DOCTYPE html><meta charset="utf-8"><title>{title}</title><h1>{title}</h1><ul>{items}</ul>\n'
        (SOURCE / folder.relative_to(ROOT) / "index.html").write_text(index, encoding="utf-8")


class BuiltPage(HTMLParser):
    """The anchors and links of a page of the site."""

    def __init__(self, file: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: list[str] = []
        self.feed(file.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.anchors.add(value)
            elif value and (tag, name) in (("a", "href"), ("img", "src")):
                self.links.append(value)


def broken_links(pages: set[Path]) -> list[str]:
    built = {file: BuiltPage(file) for file in SITE.rglob("*.html")}
    errors = []
    for page in sorted(pages):
        file = SITE / page.relative_to(ROOT).with_suffix(".html")
        for link in built[file].links:
            target, anchor = target_of(link, file), unquote(urlsplit(link).fragment)
            if target is None:
                continue
            if not (target.is_relative_to(SITE) and (target.is_file() or target / "index.html" in built)):
                errors.append(f"{page.relative_to(ROOT)}: the link {link} leads to no file")
            elif anchor and target in built and anchor not in built[target].anchors:
                errors.append(f"{page.relative_to(ROOT)}: the link {link} leads to no heading")
    return errors


if __name__ == "__main__":
    main()
