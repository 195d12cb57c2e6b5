"""One installation with the production values, operated with kubectl and helm alone: a storm, a power cut, a rollout and a restore."""

import base64
import json
import socket
import ssl
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from fleet_test import CONNECTIONS, metric
from guide import execute, follow
from kube import CONTROL, LOCAL, output_of, report, run, until
from release import CHART, Json, ReleaseTest

DEVICES = 200
# With a backend, a dashboard and the watcher of the lifecycle events.
FLEET_DEVICES, FLEET_CLIENTS = 60, 63
# Seconds for which the manual says that the Service uses a dead pod, with a margin.
DEAD_POD_MAX = 70


class Production(ReleaseTest):
    def test_a_storm_a_power_cut_a_rollout_and_a_restore(self) -> None:
        if not LOCAL:
            # The machines of a test cluster may be small.
            self.release.edit(f"{CHART}/values-production.yaml", 'cpu: "1"', "cpu: 100m")
        follow(self.release, "Install for production")
        # The sessions stay, so that the broker's count can be compared.
        storm = {"2000": str(DEVICES), "--burst": "--burst --hold 0 --keep --client-id storm-"}
        report(follow(self.release, "Run a connect storm", replace=storm))
        self.assertIn("</html>", (self.release.home / "storm.html").read_text())
        self.assertEqual(len((self.release.home / "logins.csv").read_text().splitlines()), 1 + DEVICES)
        self.assertEqual(self.sessions(), DEVICES)

        if LOCAL:
            self.cut_power_under_a_fleet()

        before = self.release.uids()
        self.release.upgrade({"maxPacketSizeBytes": 1 << 20})
        self.release.wait_rollout()
        self.assertFalse(before & self.release.uids())

        follow(self.release, "Backups", 0)
        cluster_id = self.release.status()["cluster_id"]
        follow(self.release, "Uninstall")
        self.release.helm("install", "troupemq", CHART, "--values", f"{CHART}/values-production.yaml", "--set", "replicas=1")
        self.release.wait_ready(1)
        self.assertNotEqual(self.release.status()["cluster_id"], cluster_id)
        self.assertIn(f"sessions {DEVICES},", follow(self.release, "Backups", 1))
        self.assertEqual(self.sessions(), DEVICES)
        execute(self.release, "logins", f"k8s/bench.sh -n mqtt connect --clients {DEVICES} --hold 0 --logins logins.csv")

    def command(self, *arguments: str, ordinal: int = 0) -> Json:
        found: Json = json.loads(output_of(self.release.troupemq(ordinal, *arguments, "--json")))
        return found

    def sessions(self) -> int:
        return len(self.command("client", "list")["items"])

    def cut_power_under_a_fleet(self) -> None:
        # The same pods behind a second Service, which has the other distribution.
        near = ("--set", "fullnameOverride=near,service.trafficDistribution=PreferSameNode", "--show-only", "templates/services.yaml")
        production = ("--values", f"{CHART}/values-production.yaml")
        self.release.kubectl("create", "--filename", "-", stdin=self.release.helm("template", "troupemq", CHART, *production, *near))
        pods, machines = self.release.pods(), self.release.machines()
        options = f"--devices {FLEET_DEVICES} --dashboards 1 --rate 20 --duration 45 --connect-timeout 3 --json fleet.json"
        with ThreadPoolExecutor() as background:
            fleet = background.submit(execute, self.release, "fleet", f"k8s/fleet.sh -n mqtt {options}")

            def connections() -> dict[str, int] | None:
                self.assertFalse(fleet.done() and fleet.result())
                counts = {name: metric(pod, CONNECTIONS) for name, pod in pods.items()}
                return counts if sum(counts.values()) == FLEET_CLIENTS else None

            counted = until("the fleet is connected", connections)
            hooks = self.release.get("pods", "--selector", "app.kubernetes.io/name=troupemq-hook")["items"]
            # This process reaches Services through the first machine.
            spared = {"machine1", *(pod["spec"]["nodeName"] for pod in hooks)}
            victim = next(pod for pod, machine in machines.items() if machine not in spared)
            survivor = next(pod for pod, machine in machines.items() if machine == "machine1")
            until("the fleet publishes", lambda: metric(pods[victim], "com_hivemq_messages_incoming_publish_count") > 40)
            self.assertIn(victim, self.release.ready_pods())
            started = time.monotonic()
            run(CONTROL, "power-off", machines[victim])
            try:
                self.assertEqual(self.unanswered("near"), 0)
                self.assertGreater(self.unanswered("troupemq"), 0)
                until("the Service drops the dead pod", lambda: victim not in self.release.ready_pods())
                report(f"the Service used the dead pod for {time.monotonic() - started:.0f} s")
                self.assertLess(time.monotonic() - started, DEAD_POD_MAX)
                report(fleet.result().partition("Nothing is missing")[2])
            finally:
                run(CONTROL, "power-on", machines[victim])

        top = self.command("top", "--once", ordinal=int(survivor[-1]))["failovers"][0]
        console = self.console(survivor, "api/v1/management/failovers")["items"][0]
        figures = json.loads((self.release.home / "fleet.json").read_text())["figures"]
        report(f"counted {counted[victim]} clients on {victim}; top {top['clients']}; fleet {figures}")
        self.assertEqual((top["node"], top["cause"], top["clients"]), (victim, "LOST", console["clients"]))
        self.assertEqual([top["clients"]["disconnected"], top["clients"]["reconnected"], figures["connections_lost"]], [counted[victim]] * 3)
        run("kubectl", "wait", "--for=condition=Ready", f"node/{machines[victim]}", "--timeout=3m")
        self.release.wait_ready()
        self.assertEqual(len(self.command("user", "list")["items"]), DEVICES)

    def unanswered(self, service: str) -> int:
        """Of 40 connections to a Service, those that get no answer."""
        address = self.release.get("service", service)["spec"]["clusterIP"]

        def is_unanswered(_: int) -> bool:
            try:
                socket.create_connection((address, 8883), timeout=3).close()
            except OSError:
                return True
            return False

        with ThreadPoolExecutor(40) as pool:
            return sum(pool.map(is_unanswered, range(40)))

    def console(self, pod: str, path: str) -> Json:
        """What the console's pages read."""
        login = base64.b64encode(f"admin:{self.release.password('troupemq-api')}".encode()).decode()
        context = ssl.create_default_context(cafile=self.release.home / "tls.crt")
        context.check_hostname = False
        with self.release.forwarded(f"pod/{pod}", 8888) as port:
            request = urllib.request.Request(f"https://localhost:{port}/{path}", headers={"Authorization": f"Basic {login}"})
            with urllib.request.urlopen(request, timeout=60, context=context) as answer:
                found: Json = json.load(answer)
                return found
