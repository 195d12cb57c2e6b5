"""The last steps of k8s/try.sh: the fleet, the deleted pod and the result. try_test.py has the steps before them."""

import base64
import urllib.request

from clients import Client
from kube import CONTROL, PROGRAM, local_only, output_of, report, run
from release import ReleaseTest
from try_test import TAG, try_script


@local_only
class Trial(ReleaseTest):
    def test_the_trial_ends_with_the_result_of_a_failover(self) -> None:
        run(CONTROL, "image", PROGRAM, f"troupemq:{TAG}")
        result, calls = try_script(self.release, "kind-dev", failover="")
        printed = output_of(result)
        report(printed)
        self.assertIn("BUILD=quick", calls[0])
        self.assertRegex(printed.splitlines()[-1], r"^Nothing is missing and no state is wrong after [1-9]\d* lost connections")
        self.assertRegex(printed, r"lifecycle events missing +0\n")
        self.assertNotIn("troupemq-bench", self.release.kubectl("get", "pods"))
        self.release.wait_ready()
        self.assertIn("troupemq-2", self.console("api/v1/management/failovers"))
        self.assertIn("<title>", self.console("console/"))

        watcher = Client(self.release, "watcher", self.release.password())
        with watcher.connected("troupemq-0"):
            watcher.subscribe("$cluster-events/node-stopped/troupemq-1", 1)
            self.release.kubectl("delete", "pod", "troupemq-1", "--wait=false")
            watcher.pump(lambda: watcher.messages)

    def console(self, path: str) -> str:
        """Reads a page with the address and login that the script prints."""
        login = base64.b64encode(f"admin:{self.release.password('troupemq-api')}".encode()).decode()
        with self.release.forwarded("pod/troupemq-0", 8888) as port:
            request = urllib.request.Request(f"http://localhost:{port}/{path}", headers={"Authorization": f"Basic {login}"})
            with urllib.request.urlopen(request, timeout=60) as answer:
                return str(answer.read().decode())
