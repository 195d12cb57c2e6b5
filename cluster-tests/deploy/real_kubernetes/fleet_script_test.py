"""k8s/fleet.sh on the chart's default values. production_test.py runs it with TLS and built-in users, and through a failover."""

from guide import execute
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
