"""Runs the shell blocks of the manual's Kubernetes pages."""

import contextlib
import os
import re
import signal
import socket
import subprocess
import tempfile
from collections.abc import Mapping

from kube import PATIENCE, REPOSITORY, environment
from release import Release

PAGES = (
    "docs/kubernetes.md",
    "docs/kubernetes-operations.md",
    "docs/kubernetes-values.md",
    "docs/internals/kubernetes.md",
)


def blocks(heading: str, page: str, language: str = "sh") -> list[str]:
    """The blocks between this heading and the next."""
    text = (REPOSITORY / page).read_text()
    section = re.search(rf"^##+ {re.escape(heading)}\n(.*?)(?=^##+ |\Z)", text, re.MULTILINE | re.DOTALL)
    assert section, f"{page} has no section {heading}"
    return re.findall(rf"^```{language}[^\n]*\n(.*?)^```", section[1], re.MULTILINE | re.DOTALL)


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def follow(release: Release, heading: str, *numbers: int, replace: Mapping[str, str] | None = None) -> str:
    """Runs a section's blocks with these numbers, or all. Returns the output."""
    page = next((page for page in PAGES if f"# {heading}\n" in (REPOSITORY / page).read_text()), PAGES[0])
    found = blocks(heading, page)
    return execute(release, heading, "".join(found[number] for number in numbers or range(len(found))), replace)


def execute(release: Release, heading: str, script: str, replace: Mapping[str, str] | None = None) -> str:
    """Runs commands in one shell without pauses. Returns the output.

    Only the namespace, the local ports and the texts in `replace` are changed.
    """
    assert script, f"{heading} has no commands"
    script = re.sub(r"(-n|namespace) mqtt\b", rf"\1 {release.namespace}", script)
    ports = {port: str(free_port()) for port in re.findall(r"port-forward \S+ (\d+):", script)}
    script = re.sub(r"\b\d{5}\b", lambda number: ports.get(number[0], number[0]), script)
    for old, new in (replace or {}).items():
        assert old in script, f"{heading} has no {old}"
        script = script.replace(old, new)
    variables = environment() | {"PATH": f"{release.home}/bin:{os.environ['PATH']}"}
    with tempfile.TemporaryFile("w+") as output:
        command = ["bash", "-euo", "pipefail", "-c", script]
        shell = subprocess.Popen(
            command, cwd=release.home, env=variables, stdin=subprocess.DEVNULL, stdout=output, stderr=output, process_group=0
        )
        with contextlib.suppress(subprocess.TimeoutExpired):
            shell.wait(2 * PATIENCE)
        # Ends the shell's background jobs too.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        output.seek(0)
        printed = output.read()
    assert shell.wait() == 0, f"{heading} exited with {shell.returncode}:\n{script}\n{printed}"
    return printed
