"""The cluster under test: either the one that local/cluster.sh started, or one that the user named."""

import os
import subprocess
import time
import unittest
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TypeVar

REPOSITORY = Path(__file__).resolve().parents[3]
LOCAL = "TROUPEMQ_LOCAL_STATE" in os.environ
# KUBECONFIG and ~/.kube/config are never used, because they may point at a cluster that nobody meant to test.
KUBECONFIG = f"{os.environ['TROUPEMQ_LOCAL_STATE']}/kubeconfig" if LOCAL else os.environ.get("TROUPEMQ_KUBECONFIG", "")
IMAGE = "troupemq:under-test" if LOCAL else os.environ.get("TROUPEMQ_IMAGE", "")
PROGRAM = Path(os.environ.get("TROUPEMQ_BIN", REPOSITORY / "target/release/troupemq")).resolve()
CONTROL = REPOSITORY / "cluster-tests/deploy/real_kubernetes/local/control.sh"
# Whether the local cluster starts with the feature gate MaxUnavailableStatefulSet.
MAX_UNAVAILABLE = os.environ.get("MAX_UNAVAILABLE") == "true"
# Seconds allowed for a command or a condition.
PATIENCE = 300

T = TypeVar("T")

local_only = unittest.skipUnless(LOCAL, "it changes machines, disks or DNS, so it runs only on the local cluster")


def environment() -> dict[str, str]:
    """The environment without anything that could send helm or kubectl to another cluster."""
    assert KUBECONFIG, "no cluster was named"
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("HELM_KUBE", "HELM_NAMESPACE", "KUBERNETES_"))}
    return kept | {"KUBECONFIG": KUBECONFIG}


def attempt(
    *command: str | Path, stdin: str = "", cwd: Path | None = None, env: Mapping[str, str] | None = None
) -> subprocess.CompletedProcess[str]:
    variables = environment() | dict(env or {})
    return subprocess.run(command, input=stdin, cwd=cwd, env=variables, capture_output=True, text=True, timeout=2 * PATIENCE, check=False)


def output_of(result: subprocess.CompletedProcess[str]) -> str:
    assert result.returncode == 0, f"{result.args} exited with {result.returncode}:\n{result.stdout}\n{result.stderr}"
    return result.stdout


def run(*command: str | Path, stdin: str = "") -> str:
    """Asserts that the command succeeds, and returns its output."""
    return output_of(attempt(*command, stdin=stdin))


def until(what: str, check: Callable[[], T | None], every: float = 1.0) -> T:
    """Returns the first true result of `check`."""
    deadline = time.monotonic() + PATIENCE
    while not (result := check()):
        assert time.monotonic() < deadline, f"timed out after {PATIENCE} s waiting until {what}"
        time.sleep(every)
    return result


def report(text: str) -> None:
    print(f"\n    {text}", end=" ", flush=True)
