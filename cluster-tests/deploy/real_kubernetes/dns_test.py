"""Start times with and without a DNS cache."""

import os
import statistics
import time
import unittest
from collections import defaultdict
from collections.abc import Callable

from kube import CONTROL, local_only, report, run
from release import Json, Release

ROUNDS = int(os.environ.get("ROUNDS") or 3)
SLOWDOWN_MAX = 1.5


def seconds(action: Callable[[], None]) -> float:
    started = time.monotonic()
    action()
    return time.monotonic() - started


def measure(tls: bool) -> dict[str, float]:
    """The seconds from each command until three pods are ready."""
    release = Release()
    values: Json = {}

    def replace(*ordinals: int) -> None:
        release.delete_pods(*ordinals)
        release.wait_ready()

    try:
        if tls:
            release.create_certificate("node-tls", "*.troupemq-peers")
            values = {"cluster": {"tls": {"enabled": True, "secretName": "node-tls"}}}
        return {
            "install": seconds(lambda: release.install(values)),
            "one pod deleted": seconds(lambda: replace(2)),
            "all pods deleted": seconds(lambda: replace(0, 1, 2)),
        }
    finally:
        release.remove()


@local_only
class DnsCache(unittest.TestCase):
    def compare(self, tls: bool) -> None:
        self.addCleanup(run, CONTROL, "dns-cache", "30")
        times: dict[str, dict[int, list[float]]] = defaultdict(lambda: defaultdict(list))
        # Alternating, so that a change in the host's load affects both alike.
        for cache in [0, 30] * ROUNDS:
            run(CONTROL, "dns-cache", str(cache))
            for step, took in measure(tls).items():
                times[step][cache].append(took)
        slow = []
        for step, by_cache in times.items():
            uncached, cached = statistics.median(by_cache[0]), statistics.median(by_cache[30])
            report(f"{step}: {cached:.1f} s with the cache, {uncached:.1f} s without (medians of {ROUNDS})")
            if cached > SLOWDOWN_MAX * uncached:
                slow.append(step)
        self.assertEqual(slow, [])

    def test_the_cache_does_not_delay_starts(self) -> None:
        self.compare(tls=False)

    def test_the_cache_does_not_delay_starts_with_tls_between_pods(self) -> None:
        self.compare(tls=True)
