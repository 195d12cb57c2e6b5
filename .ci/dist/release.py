#!/usr/bin/env python3
"""Sets the version in every file, dates the changelog, commits and tags. Pushes nothing.

usage: .ci/dist/release.py VERSION      (or: make release VERSION=1.2.3)
"""

import re
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
CHART = "k8s/helm/troupemq/Chart.yaml"
VERSION = r"(?:0|[1-9][0-9]*)\.(?:0|[1-9][0-9]*)\.(?:0|[1-9][0-9]*)"
WORKSPACE = r'^version = "'
IMAGE = r"\btroupemq:"
LOCKED_CRATE = r'^name = "(?:cluster-tests|troupemq(?!-fuzz")[a-z-]*)"\nversion = "'
# A file, and a pattern for the text before the current version. Benchmark results and upgrade notes name a
# particular release, so they are not listed.
LOCATIONS = [
    ("Cargo.toml", WORKSPACE),
    ("Cargo.toml", r'^troupemq[a-z-]* = \{ version = "'),
    ("Cargo.lock", LOCKED_CRATE),
    ("fuzz/.package/Cargo.lock", LOCKED_CRATE),
    ("Dockerfile", r'org\.opencontainers\.image\.version="'),
    (CHART, r'^appVersion: "'),
    ("k8s/base/statefulset.yaml", IMAGE),
    ("cluster-tests/deploy/real_kubernetes/release.py", IMAGE),
    ("docs/kubernetes.md", IMAGE),
    ("docs/install.md", r"`TroupeMQ "),
    ("docs/upgrading.md", r"\bimage\.tag="),
    ("docs/sys-topics.md", r"troupemq version "),
]


class ReleaseError(Exception):
    """The release cannot be made. The message says what to do."""


def release(version: str) -> str:
    """Commits and tags the release, and returns the command that publishes it."""
    if not re.fullmatch(VERSION, version):
        raise ReleaseError(f"'{version}' is not a version; give three numbers, as in: make release VERSION=1.2.3")
    if changes := git("status", "--porcelain", "--untracked-files=normal"):
        raise ReleaseError(f"the working tree has changes; commit or stash them first:\n{changes}")
    branch = git("branch", "--show-current")
    if not branch:
        raise ReleaseError("HEAD is detached; switch to the branch to release")
    current = read_version("Cargo.toml", WORKSPACE)
    is_prepared = version == current and has_newest_section(version)
    if numbers(version) <= numbers(current) and not is_prepared:
        raise ReleaseError(f"{version} is not higher than the current version, {current}")
    tag = f"v{version}"
    if git("tag", "--list", tag):
        raise ReleaseError(f"the tag {tag} exists already; choose another version")

    files = {} if is_prepared else edited_files(current, version)
    start = git("rev-parse", "HEAD")
    try:
        for name, text in files.items():
            (ROOT / name).write_text(text, encoding="utf-8")
        if files:
            git("commit", "--all", "--message", f"Release {version}", "--message", "Set the version and date the changelog.")
        git("tag", "--annotate", "--message", f"TroupeMQ {version}", tag)
    except (ReleaseError, OSError):
        # The tree was clean, so this removes only the edits above.
        git("reset", "--hard", start)
        raise
    remote = git("config", "--default", "origin", "--get", f"branch.{branch}.remote")
    return f"git push --atomic {remote} {branch} {tag}"


def has_newest_section(version: str) -> bool:
    """Whether the changelog starts with this version, so that it lists no later change."""
    newest = re.search(r"^## (\S+)", read("CHANGELOG.md"), re.MULTILINE)
    return newest is not None and newest[1] == version


def edited_files(current: str, version: str) -> dict[str, str]:
    """Returns the new text of each file that the release changes."""
    files = {"CHANGELOG.md": dated_changelog(version)}
    for name, prefix in LOCATIONS:
        text = files.get(name) or read(name)
        files[name], count = re.subn(rf"({prefix}){re.escape(current)}\b", rf"\g<1>{version}", text, flags=re.MULTILINE)
        if not count:
            raise ReleaseError(f"{name} lacks the version {current}; correct it, or LOCATIONS in .ci/dist/release.py")
    # A changed chart needs a version that was not published before, even if it is ahead of the broker's.
    major, minor, patch = numbers(read_version(CHART, "^version: "))
    chart = ".".join(map(str, max(numbers(version), (major, minor, patch + 1))))
    files[CHART] = re.sub(rf"^version: {VERSION}", f"version: {chart}", files[CHART], flags=re.MULTILINE)
    return files


def dated_changelog(version: str) -> str:
    text = read("CHANGELOG.md")
    section = re.search(r"^## Unreleased\n(.*?)(?=^## |\Z)", text, re.MULTILINE | re.DOTALL)
    if not section or not section[1].strip():
        raise ReleaseError("CHANGELOG.md has no '## Unreleased' section with text; describe the changes there")
    today = datetime.now(UTC).date()
    return f"{text[: section.start()]}## {version} - {today}\n{text[section.start(1) :]}"


def read_version(name: str, prefix: str) -> str:
    found = re.search(f"{prefix}({VERSION})", read(name), re.MULTILINE)
    if not found:
        raise ReleaseError(f"{name} has no version of three numbers")
    return found[1]


def numbers(version: str) -> tuple[int, ...]:
    return tuple(map(int, version.split(".")))


def read(name: str) -> str:
    return (ROOT / name).read_text(encoding="utf-8")


def git(*arguments: str) -> str:
    result = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=False)
    if result.returncode:
        raise ReleaseError(f"git {arguments[0]} failed:\n{result.stderr.strip()}")
    return result.stdout.rstrip()


def main() -> int:
    if len(sys.argv) != 2:
        print("usage: release.py VERSION", file=sys.stderr)
        return 2
    try:
        push = release(sys.argv[1])
    except (ReleaseError, OSError) as error:
        print(f"release: {error}", file=sys.stderr)
        return 1
    print(f"Tagged {sys.argv[1]}. To publish it, run:\n  {push}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
