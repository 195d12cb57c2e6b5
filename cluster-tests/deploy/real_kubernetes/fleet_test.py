"""A fleet loses nothing on the chart's default values when a pod is killed or frozen, or all are restarted."""

import contextlib
import http.client
import os
import re
import signal
from pathlib import Path

from kube import local_only, report, until
from release import Json, ReleaseTest
from traffic import bench

DEVICES = int(os.environ.get("DEVICES") or 3000)
RATE = DEVICES * 2 // 9
DASHBOARDS = 6
CONNECTIONS = "com_hivemq_networking_connections_current"
DELIVERED = "com_hivemq_messages_outgoing_publish_count"
MISSING = ("readings_missing", "commands_missing", "events_missing", "states_wrong")


@local_only
class Fleet(ReleaseTest):
    def test_one_backend_loses_nothing(self) -> None:
        self.survive_each_fault(backends=1)

    def test_a_group_loses_nothing(self) -> None:
        self.survive_each_fault(backends=3)

    def survive_each_fault(self, backends: int) -> None:
        self.release.install()
        self.clients = DEVICES + backends + DASHBOARDS + 1
        options = f"--devices {DEVICES} --rate {RATE} --dashboards {DASHBOARDS} --backends {backends}"
        options += " --shared" if backends > 1 else ""
        # Each fault has a run of its own, because a later one could repair a wrong state.
        for fault in (self.kill, self.freeze, self.restart):
            with bench(self.release, "fleet", options) as result:
                fault()
                self.release.wait_ready()
            figures = result["figures"]
            report(f"{fault.__name__}: {figures}")
            self.assertTrue(result["ok"], (result["faults"], result["failures"]))
            self.assertEqual([figures[key] for key in MISSING], [0] * len(MISSING))
            self.assertEqual(figures["states"], DEVICES * DASHBOARDS)
            self.assertGreater(figures["connections_lost"], 0)

    def kill(self) -> None:
        pod = self.pod_of_backend()
        container = self.container(pod)
        os.kill(process_of(container), signal.SIGKILL)
        until("the container is replaced", lambda: self.container(pod) != container)

    def freeze(self) -> None:
        frozen = self.pod_of_backend()
        others = [pod for name, pod in self.release.pods().items() if name != frozen]
        process = process_of(self.container(frozen))
        os.kill(process, signal.SIGSTOP)
        try:
            until("all clients are on the other pods", lambda: sum(metric(pod, CONNECTIONS) for pod in others) >= self.clients)
        finally:
            os.kill(process, signal.SIGCONT)

    def restart(self) -> None:
        self.release.kubectl("rollout", "restart", "statefulset/troupemq")
        self.release.wait_rollout()

    def pod_of_backend(self) -> str:
        """The pod that delivers the most messages. The default values have no REST API to ask."""
        pods = self.release.pods()
        before = {name: metric(pod, DELIVERED) for name, pod in pods.items()}

        def delivered(name: str) -> int:
            return metric(pods[name], DELIVERED) - before[name]

        until("readings are delivered", lambda: sum(map(delivered, pods)) >= 2 * RATE)
        return max(pods, key=delivered)

    def container(self, pod: str) -> str:
        return str(self.release.get("pod", pod)["status"]["containerStatuses"][0]["containerID"]).rpartition("/")[2]


def process_of(container: str) -> int:
    """The oldest process in the container's cgroup. The tests see the processes of all local machines."""
    for process in sorted(int(path.name) for path in Path("/proc").glob("[0-9]*")):
        with contextlib.suppress(OSError):
            if f"/{container}\n" in Path(f"/proc/{process}/cgroup").read_text():
                return process
    raise AssertionError(f"the container {container} has no process")


def metric(pod: Json, name: str) -> int:
    with contextlib.closing(http.client.HTTPConnection(pod["status"]["podIP"], 9399, timeout=30)) as connection:
        connection.request("GET", "/metrics")
        page = connection.getresponse().read().decode()
    return int(re.findall(rf"^{name} (\d+)", page, re.MULTILINE)[0])
