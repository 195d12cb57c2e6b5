"""Scheduling on one, two and three workers, a drain, a dead machine and a lost zone."""

import contextlib

from clients import Backlog
from guide import follow
from kube import CONTROL, attempt, local_only, run, until
from release import BROKERS, ReleaseTest, is_ready
from traffic import traffic

CONTROL_PLANE = "node-role.kubernetes.io/control-plane:NoSchedule"
ZONE = "topology.kubernetes.io/zone"


@local_only
class Machines(ReleaseTest):
    def taint(self, machine: str) -> None:
        run("kubectl", "taint", "node", machine, CONTROL_PLANE)
        self.addCleanup(run, "kubectl", "taint", "node", machine, f"{CONTROL_PLANE}-")

    def used(self) -> set[str]:
        return set(self.release.machines().values())

    def test_one_worker_is_enough(self) -> None:
        self.taint("machine1")
        self.taint("machine2")
        self.release.install()
        with traffic(self.release):
            self.assertEqual(self.used(), {"machine3"})

    def test_two_workers_share_the_pods_and_one_can_be_drained(self) -> None:
        self.taint("machine1")
        self.release.install()
        self.assertEqual(self.used(), {"machine2", "machine3"})
        # The machine with two pods, which the budget must evict one after the other.
        crowded = sorted(self.release.machines().values())[1]
        self.addCleanup(run, "kubectl", "uncordon", crowded)
        with traffic(self.release):
            drained = attempt("kubectl", "drain", crowded, "--pod-selector", BROKERS, "--timeout=5m")
            self.assertEqual(drained.returncode, 0, drained)
            self.assertIn("disruption budget", drained.stderr)
            self.release.wait_ready()
        self.assertEqual(self.used(), {"machine2", "machine3"} - {crowded})

    def test_strict_spreading_does_not_count_a_tainted_machine(self) -> None:
        self.taint("machine1")
        self.release.install({"topologySpread": {"host": "DoNotSchedule"}})
        self.assertEqual(self.used(), {"machine2", "machine3"})

    def test_three_workers_get_one_pod_each_and_one_can_die(self) -> None:
        self.release.install()
        self.assertEqual(self.used(), {"machine1", "machine2", "machine3"})
        victim = next(pod for pod, machine in self.release.machines().items() if machine == "machine3")

        def moved() -> bool:
            pod = self.release.pods().get(victim)
            return pod is not None and is_ready(pod) and pod["spec"]["nodeName"] != "machine3"

        with traffic(self.release):
            run(CONTROL, "power-off", "machine3")
            try:
                follow(self.release, "Dead machine", 0, replace={"troupemq-2": victim})
                until("the pod runs on another machine", moved)
            finally:
                run(CONTROL, "power-on", "machine3")
                follow(self.release, "Dead machine", 1, replace={'"$NODE"': "machine3"})
                run("kubectl", "wait", "--for=condition=Ready", "node/machine3", "--timeout=3m")
            self.release.wait_ready()

    def test_five_pods_in_three_zones_serve_without_the_fullest_zone(self) -> None:
        for machine in ("machine1", "machine2", "machine3"):
            run("kubectl", "label", "node", machine, f"{ZONE}=zone-of-{machine}")
            self.addCleanup(run, "kubectl", "label", "node", machine, f"{ZONE}-")
        self.release.install()
        follow(self.release, "Zones", 0, replace={"replicas=7": "replicas=5"})
        self.release.wait_rollout()
        self.release.wait_ready(5)
        self.release.wait_voters(5)
        machines = self.release.machines()
        self.assertEqual(self.release.status()["zones"], {pod: f"zone-of-{machine}" for pod, machine in machines.items()})
        # The traffic runs on the first machine.
        lost = max("machine2", "machine3", key=list(machines.values()).count)
        survivors = sorted(pod for pod, machine in machines.items() if machine != lost)
        self.assertEqual(len(survivors), 3, machines)
        backlog = Backlog(self.release)
        self.addCleanup(run, "kubectl", "wait", "--for=condition=Ready", f"node/{lost}", "--timeout=3m")
        # The traffic ends, with every message delivered, while the zone is still down.
        with contextlib.ExitStack() as outage, traffic(self.release):
            run(CONTROL, "power-off", lost)
            outage.callback(run, CONTROL, "power-on", lost)
            until("Kubernetes notices the loss", lambda: self.release.ready_pods() == set(survivors))
            backlog.verify(survivors[0])
        self.release.wait_ready(5)
        self.release.wait_voters(5)
