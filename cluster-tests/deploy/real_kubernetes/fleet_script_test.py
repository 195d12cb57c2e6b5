"""k8s/fleet.sh on the chart's default values. production_test.py runs it with TLS and built-in users, and through a failover."""

from concurrent.futures import ThreadPoolExecutor

from fleet_test import CONNECTIONS, metric
from guide import execute
from kube import CONTROL, local_only, run, until
from release import ReleaseTest


class FleetScript(ReleaseTest):
    def test_the_script_exits_with_the_status_of_the_fleet_and_removes_its_pod(self) -> None:
        self.release.install()
        for options, text, status in (("--duration 2", "Nothing is missing", 0), ("--qos 0", "use --qos 1 or 2", 2)):
            script = f'status=0; k8s/fleet.sh -n mqtt --devices 30 {options} || status=$?; echo "exit status $status"'
            printed = execute(self.release, "fleet.sh", script)
            self.assertIn(text, printed)
            self.assertIn(f"exit status {status}", printed)
            self.assertNotIn("troupemq-bench", self.release.kubectl("get", "pods"))

    @local_only
    def test_the_script_ends_when_the_machine_of_its_pod_loses_power(self) -> None:
        self.release.install()
        pods = self.release.pods().values()
        script = 'status=0; k8s/fleet.sh -n mqtt --devices 30 --rate 10 --duration 600 || status=$?; echo "exit status $status"'
        with ThreadPoolExecutor() as background:
            fleet = background.submit(execute, self.release, "fleet.sh", script)
            until("the fleet is connected", lambda: sum(metric(pod, CONNECTIONS) for pod in pods) >= 30)
            machine = self.release.get("pods", "--selector", "app.kubernetes.io/name=troupemq-hook")["items"][0]["spec"]["nodeName"]
            run(CONTROL, "power-off", machine)
            try:
                printed = fleet.result()
            finally:
                run(CONTROL, "power-on", machine)
                run("kubectl", "wait", "--for=condition=Ready", f"node/{machine}", "--timeout=3m")
        self.assertIn(f"the clients run on the machine {machine}", printed)
        self.assertIn(f"the clients' pod on {machine} has failed", printed)
        self.assertIn("exit status 2", printed)
