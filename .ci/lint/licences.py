"""Checks that every crate in the Linux build has a permissive licence. Compiles nothing.

usage: python3 .ci/lint/licences.py

It trusts the `license` field of each crate, also for the C libraries that a crate bundles.
"""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

# SPDX identifiers of licences that allow distributing the binary under Apache-2.0.
ALLOWED = {
    "0BSD",
    "Apache-2.0",
    "Apache-2.0 WITH LLVM-exception",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "BSL-1.0",
    "CC0-1.0",
    "CDLA-Permissive-2.0",
    "ISC",
    "MIT",
    "Unicode-3.0",
    "Zlib",
}
TOKEN = re.compile(r"[()/]|[^\s()/]+(?: WITH [^\s()/]+)?")


def main() -> None:
    command = [os.environ.get("CARGO", "cargo"), "metadata", "--locked", "--all-features", "--format-version=1"]
    command.append("--filter-platform=x86_64-unknown-linux-gnu")
    crates = json.loads(subprocess.check_output(command, cwd=Path(__file__).parents[2]))["packages"]
    dependencies = [crate for crate in crates if crate["source"]]
    refused = [crate for crate in dependencies if not is_allowed(crate["license"] or "")]
    for crate in refused:
        print(f"{crate['name']} {crate['version']}: {crate['license'] or 'no licence field'}", file=sys.stderr)
    if refused:
        sys.exit("licences: replace these crates, or review their licences and add them to .ci/lint/licences.py")
    print(f"Licences checked: {len(dependencies)} crates")


def is_allowed(expression: str) -> bool:
    """Whether the allowed licences satisfy an SPDX expression. A malformed one is refused."""
    tokens = TOKEN.findall(expression)
    try:
        return any_of(tokens) and not tokens
    except (IndexError, ValueError):
        return False


def any_of(tokens: list[str]) -> bool:
    allowed = all_of(tokens)
    # Older crates write a slash for OR.
    while tokens and tokens[0] in ("OR", "/"):
        tokens.pop(0)
        allowed |= all_of(tokens)
    return allowed


def all_of(tokens: list[str]) -> bool:
    allowed = operand(tokens)
    while tokens and tokens[0] == "AND":
        tokens.pop(0)
        allowed &= operand(tokens)
    return allowed


def operand(tokens: list[str]) -> bool:
    token = tokens.pop(0)
    if token != "(":
        return token in ALLOWED
    allowed = any_of(tokens)
    if tokens.pop(0) != ")":
        raise ValueError("a parenthesis is not closed")
    return allowed


if __name__ == "__main__":
    main()
