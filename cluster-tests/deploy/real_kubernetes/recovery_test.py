"""Deleted pods and lost or damaged volumes."""

from pathlib import Path

from clients import Backlog
from guide import follow
from kube import local_only, until
from release import ReleaseTest
from traffic import traffic


class Recovery(ReleaseTest):
    def lose_volumes(self, *ordinals: int) -> None:
        """Stops all pods and deletes these volumes."""
        self.scale(0)
        self.release.wait_ready(0)
        self.release.kubectl("delete", "pvc", *(f"data-troupemq-{ordinal}" for ordinal in ordinals))

    def scale(self, replicas: int) -> None:
        self.release.kubectl("scale", "statefulset/troupemq", f"--replicas={replicas}")

    def wait_for_a_decision(self, *ordinals: int) -> None:
        """Waits until these pods ask for the operator, and asserts that they have no cluster."""

        def asks(ordinal: int) -> bool:
            self.assertIsNone(self.release.status(ordinal).get("cluster_id"), "the pod created a cluster")
            return "accept-loss" in self.release.try_kubectl("logs", f"troupemq-{ordinal}").stdout

        until("the empty pods ask for a decision", lambda: all(map(asks, ordinals)))
        # A majority of empty nodes would bootstrap after 10 s, once DNS has caught up.
        waited = self.release.try_kubectl("wait", "--for=condition=Ready", f"pod/troupemq-{ordinals[0]}", "--timeout=45s")
        self.assertIn("timed out", waited.stderr)
        self.assertTrue(all(map(asks, ordinals)))

    def test_all_pods_return_and_a_lost_volume_is_refilled(self) -> None:
        self.release.install()
        cluster_id, backlog = self.release.status()["cluster_id"], Backlog(self.release)
        with traffic(self.release):
            self.release.kubectl("delete", "pod", "troupemq-0", "troupemq-1", "troupemq-2", "--grace-period=1")
            self.release.wait_ready()
            lost = self.release.get("pvc", "data-troupemq-1")["metadata"]["uid"]
            follow(self.release, "Lost or damaged volume")
            self.release.wait_ready()
            self.release.wait_voters(3, ordinal=1)
            self.assertNotEqual(self.release.get("pvc", "data-troupemq-1")["metadata"]["uid"], lost)
            # The refilled pod now has to make the majority.
            self.release.delete_pods(0)
            self.release.wait_ready()
        self.assertEqual({self.release.status(ordinal)["cluster_id"] for ordinal in range(3)}, {cluster_id})
        backlog.verify("troupemq-1")

    @local_only
    def test_a_pod_with_a_damaged_volume_returns_without_a_command(self) -> None:
        self.release.install()
        backlog = Backlog(self.release)
        volume = self.release.get("pvc", "data-troupemq-2")["spec"]["volumeName"]
        directory = Path(self.release.get("pv", volume)["spec"]["local"]["path"])
        with traffic(self.release):
            self.scale(2)
            self.release.wait_ready(2)
            payload = Backlog.PAYLOADS[7]
            files = [file for file in directory.rglob("*") if file.is_file() and payload in file.read_bytes()]
            self.assertTrue(files, "the volume has the message")
            for file in files:
                file.write_bytes(file.read_bytes().replace(payload, b"c" + payload[1:]))
            self.scale(3)
            self.release.wait_ready()
            self.release.wait_voters(3, ordinal=2)
            backlog.verify("troupemq-2")
            # The repaired pod now has to make the majority.
            self.release.delete_pods(0)
            self.release.wait_ready()
        self.assertEqual(self.release.get("pvc", "data-troupemq-2")["spec"]["volumeName"], volume)

    def test_two_empty_pods_wait_for_the_pod_with_the_data(self) -> None:
        self.release.install()
        with traffic(self.release):
            cluster_id, backlog = self.release.status()["cluster_id"], Backlog(self.release)
        self.lose_volumes(0, 1)
        self.scale(2)
        self.wait_for_a_decision(0, 1)
        self.scale(3)
        until("all pods are in the old cluster", lambda: all(self.release.status(n).get("cluster_id") == cluster_id for n in range(3)))
        follow(self.release, "Majority of volumes lost")
        self.release.wait_ready()
        backlog.verify()
        with traffic(self.release):
            self.release.wait_voters(3)

    def test_a_new_cluster_after_the_loss_of_all_volumes_takes_a_decision(self) -> None:
        self.release.install()
        cluster_id = self.release.status()["cluster_id"]
        # Any upgrade of a running release ends automatic bootstrap.
        self.release.upgrade({"allowShrink": False})
        self.lose_volumes(0, 1, 2)
        self.scale(3)
        self.wait_for_a_decision(0, 1, 2)
        follow(self.release, "All volumes lost")
        self.release.wait_ready()
        with traffic(self.release):
            self.assertNotEqual(self.release.status()["cluster_id"], cluster_id)
