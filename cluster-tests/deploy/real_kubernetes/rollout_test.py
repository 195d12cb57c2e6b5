"""A rollout ends and stops one pod at a time, a deleted pod waits while the majority needs it, and pods that all stop do not wait."""

import contextlib
import time
import unittest
from collections.abc import Callable, Iterator

from clients import Backlog
from guide import follow
from kube import CONTROL, LOCAL, MAX_UNAVAILABLE, local_only, report, run, until
from release import ReleaseTest, is_ready
from traffic import traffic

WAITS = "troupemq-2 delays its stop, because the majority needs it: it waits for troupemq-0"
# Seconds for a stop without a wait. The chart's default wait is 300 s.
QUICK = 60


class Strategy(ReleaseTest):
    def roll_out(self, what: str, serving_min: int, begin: Callable[[], object]) -> None:
        """Asserts that all pods are replaced, and that this many are in the Service meanwhile."""
        before, started = self.release.uids(), time.monotonic()
        begin()

        def is_replaced() -> bool:
            pods = self.release.pods().values()
            serving = [pod["metadata"]["uid"] for pod in pods if is_ready(pod)]
            self.assertGreaterEqual(len(serving), serving_min, what)
            return len(set(serving) - before) == 3

        until(f"{what} ends", is_replaced, every=0.5)
        self.release.wait_rollout()
        report(f"{what}: {time.monotonic() - started:.0f} s")

    def restart(self) -> None:
        self.release.kubectl("rollout", "restart", "statefulset/troupemq")

    def restart_without_first_pod(self) -> None:
        self.release.kubectl("delete", "pod", "troupemq-0", "--wait=false")
        self.restart()

    def test_rollouts_end_and_invalid_values_reach_no_pod(self) -> None:
        # Another cluster is tested with the feature gates that it has.
        gates = ("true", "false") if LOCAL else ("",)
        if LOCAL:
            self.addCleanup(run, CONTROL, "max-unavailable", str(MAX_UNAVAILABLE).lower())
        self.release.install({"minReadySeconds": 10, "shutdown": {"noticeSeconds": 2}})
        with traffic(self.release):
            for gate in gates:
                if gate:
                    run(CONTROL, "max-unavailable", gate)
                self.roll_out(f"a rollout with MaxUnavailableStatefulSet={gate}", 2, self.restart)
                self.roll_out("a rollout while pod 0 is down", 1, self.restart_without_first_pod)

        # The upgrade also needs a Secret that does not exist yet.
        before = self.release.get("statefulset", "troupemq")["metadata"]["generation"]
        invalid = {"restApi": {"enabled": True}, "extraConfig": "<mqtt><keep-alive><policy>none</policy></keep-alive></mqtt>"}
        self.assertNotEqual(self.release.try_upgrade(invalid).returncode, 0)
        self.assertIn("keep-alive/policy", follow(self.release, "Invalid values", 0))
        self.release.upgrade({"cluster": {"bootstrap": "manual"}})
        # Without a number, Helm goes back to the refused revision.
        self.assertIn("troupemq-check", self.release.try_helm("rollback", "troupemq").stderr)
        self.assertEqual(self.release.get("statefulset", "troupemq")["metadata"]["generation"], before)
        self.release.helm("rollback", "troupemq", "1")


@local_only
class Rollout(ReleaseTest):
    @contextlib.contextmanager
    def first_pod_down(self) -> Iterator[None]:
        """No new pod gets a machine while the block runs."""
        machines = ("machine1", "machine2", "machine3")
        run("kubectl", "cordon", *machines)
        try:
            self.release.delete_pods(0)
            until("the new pod is pending", lambda: "troupemq-0" in self.release.pods())
            yield
        finally:
            run("kubectl", "uncordon", *machines)

    def assert_quick(self, what: str, stop: Callable[[], object], left: int = 0) -> None:
        started = time.monotonic()
        stop()
        until(f"{left} pods are left", lambda: len(self.release.pods()) == left, every=0.4)
        took = time.monotonic() - started
        report(f"{what}: {took:.0f} s")
        self.assertLess(took, QUICK, what)

    @unittest.skipIf(MAX_UNAVAILABLE, "with this feature gate, the controller itself waits")
    def test_a_rollout_waits_for_a_pod_that_is_down(self) -> None:
        self.release.install()
        with traffic(self.release):
            with self.first_pod_down():
                backlog, before = Backlog(self.release, pod="troupemq-1"), self.release.uids()
                self.release.kubectl("rollout", "restart", "statefulset/troupemq")
                until("the last pod says what it waits for", lambda: WAITS in self.release.status(2).get("warnings", []))
                self.assertIn(WAITS, follow(self.release, "Rollouts"))
                # Longer than the grace period of a stop without the wait.
                waited = self.release.try_kubectl("wait", "--for=delete", "pod/troupemq-2", "--timeout=40s")
                self.assertIn("timed out", waited.stderr)
                self.assertEqual((self.release.uids(), self.release.ready_pods()), (before, {"troupemq-1"}))
                backlog.verify("troupemq-2")
            self.release.wait_rollout()
            self.assertFalse(before & self.release.uids())

    def test_the_wait_ends_at_its_limit(self) -> None:
        self.release.install({"shutdown": {"majorityWaitSeconds": 10}})
        with self.first_pod_down():
            self.release.kubectl("delete", "pod", "troupemq-2", "--wait=false")
            self.assertRegex(self.release.kubectl("logs", "--follow", "troupemq-2"), "(?s)the wait has reached its limit.*stopped")
        self.release.wait_ready()

    def test_stopping_all_pods_is_quick(self) -> None:
        def scale(replicas: int) -> None:
            self.release.kubectl("scale", "statefulset/troupemq", f"--replicas={replicas}")

        self.release.install()
        self.assert_quick("scaling to 0", lambda: scale(0))
        scale(3)
        self.release.wait_ready()
        with self.first_pod_down():
            self.release.kubectl("delete", "pod", "troupemq-2", "--wait=false")
            until("the last pod waits", lambda: WAITS in self.release.status(1).get("warnings", []))
            self.assert_quick("uninstalling while a pod waits", lambda: follow(self.release, "Uninstall", 0))
        self.release.install()
        self.assert_quick("uninstalling", lambda: follow(self.release, "Uninstall", 0))
        self.release.install()
        started, namespace = time.monotonic(), f"namespace/{self.release.namespace}"
        self.assert_quick("deleting the namespace", lambda: run("kubectl", "delete", namespace, "--wait=false"))
        run("kubectl", "wait", "--for=delete", namespace, "--timeout=5m")
        report(f"the empty namespace is gone after {time.monotonic() - started:.0f} s")

    def test_scaling_down_and_stopping_a_single_pod_are_quick(self) -> None:
        self.release.install()
        for ordinal in (2, 1):
            self.release.troupemq(ordinal, "cluster", "leave")
            self.release.wait_voters(ordinal)
        self.assert_quick("scaling from 3 to 1", lambda: self.release.upgrade({"replicas": 1, "allowShrink": True}), left=1)
        self.assert_quick("uninstalling one pod", lambda: follow(self.release, "Uninstall", 0))
