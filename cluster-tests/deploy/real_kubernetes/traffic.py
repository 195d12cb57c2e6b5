"""QoS 1 traffic from a pod that runs `troupemq bench`, which detects lost and reordered messages."""

import contextlib
import json
import os
import pty
import re
import select
import subprocess
import tty
from collections.abc import Iterator

from kube import IMAGE, LOCAL, environment, report, until
from release import Json, Release

POD = "traffic"
CLIENT_PREFIX = "traffic-"
# The longest wait for an acknowledgement, in seconds. A Service sends new connections to a dead machine for about 50 s.
SLOWEST_MAX = 60


@contextlib.contextmanager
def traffic(release: Release, pairs: int = 4, rate: int = 20, password: str = "") -> Iterator[None]:
    """Publishes through the Service while the block runs. Asserts that every message was acknowledged and delivered."""
    options = f"--pairs {pairs} --rate {rate} --qos 1 --session-expiry 3600 --warm-up 0"
    # Many clients need time to reconnect: an abandoned attempt would count as a reconnect. A few must notice a dead machine.
    options += " --keep-alive 60 --connect-timeout 20" if pairs > 50 else " --keep-alive 10 --connect-timeout 5"
    with bench(release, "failover", options, password) as result:
        yield
    figures = {name: int(value) for name, value in result["figures"].items()}
    assert result["ok"] and figures["lost"] == figures["out_of_order"] == 0, (result["faults"], figures)
    assert figures["acknowledged"] == figures["sent"] > 0, figures
    slowest = result["times_ms"]["acknowledged"]["max"] / 1000
    report(f"{figures['acknowledged']} acknowledged, 0 lost, {figures['connections_lost']} reconnects, slowest {slowest:.1f} s")
    assert slowest <= SLOWEST_MAX, f"a message waited {slowest:.1f} s for its acknowledgement"


@contextlib.contextmanager
def bench(release: Release, scenario: str, options: str, password: str = "") -> Iterator[Json]:
    """Runs a scenario against the Service while the block runs. Yields its result, which is filled in after the block."""
    result: Json = {}
    release.kubectl("create", "--filename", "-", stdin=json.dumps(pod(scenario, options, password or release.password())))
    until("the traffic pod starts", lambda: phase(release) != "Pending")
    with terminal(release) as screen:
        until("messages flow", lambda: is_flowing(release, screen), every=0.5)
    yield result
    with terminal(release) as screen:
        # The image has no `kill`, so SIGINT comes from the terminal.
        os.write(screen, b"\x03")
        until("the traffic ends", lambda: not read(screen) and phase(release) != "Running")
    log = release.kubectl("logs", POD)
    result.update(json.JSONDecoder().raw_decode(log[log.index("{") :])[0])
    release.kubectl("delete", "pod", POD)


def pod(scenario: str, options: str, password: str) -> Json:
    options += f" --client-id {CLIENT_PREFIX} --user operator --threads 1 --duration 60m --drain 30 --json -"
    container = {
        "name": POD,
        "image": IMAGE,
        "command": ["troupemq", "bench", scenario, "troupemq", f"--password={password}", *options.split()],
        "stdin": True,
        "tty": True,
        "securityContext": {
            "runAsNonRoot": True,
            "allowPrivilegeEscalation": False,
            "capabilities": {"drop": ["ALL"]},
            "seccompProfile": {"type": "RuntimeDefault"},
        },
    }
    spec: Json = {"restartPolicy": "Never", "terminationGracePeriodSeconds": 1, "containers": [container]}
    if LOCAL:
        # No test drains or stops this machine.
        spec["nodeName"] = "machine1"
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": POD}, "spec": spec}


def phase(release: Release) -> str:
    return str(release.get("pod", POD)["status"]["phase"])


def is_flowing(release: Release, screen: int) -> bool:
    assert phase(release) == "Running", release.kubectl("logs", POD)
    return bool(re.search(rb"[1-9][\d,.]* received/s", read(screen)))


def read(screen: int) -> bytes:
    return os.read(screen, 1 << 16) if select.select([screen], [], [], 0)[0] else b""


@contextlib.contextmanager
def terminal(release: Release) -> Iterator[int]:
    """Attaches to the pod's terminal, and yields a file descriptor for it."""
    ours, theirs = pty.openpty()
    tty.setraw(theirs)
    command = ["kubectl", "--namespace", release.namespace, "attach", "--stdin", "--tty", "--quiet", POD]
    attached = subprocess.Popen(command, env=environment(), stdin=theirs, stdout=theirs, stderr=theirs)
    try:
        yield ours
    finally:
        attached.kill()
        attached.wait()
        os.close(ours)
        os.close(theirs)
