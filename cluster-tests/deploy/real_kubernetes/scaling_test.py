"""Changing the number of pods and the size of their volumes."""

import json

from clients import Backlog
from guide import follow
from kube import output_of, run, until
from release import ReleaseTest
from traffic import traffic

THREE = ["troupemq-0", "troupemq-1", "troupemq-2"]


class Scaling(ReleaseTest):
    def test_a_cluster_grows_from_one_to_five_and_shrinks_to_three(self) -> None:
        self.release.install({"replicas": 1})
        cluster_id, backlog = self.release.status()["cluster_id"], Backlog(self.release)
        with traffic(self.release):
            self.release.upgrade({"replicas": 3})
            self.release.wait_ready()
            before = self.release.uids()
            follow(self.release, "Adding nodes")
            self.release.wait_voters(5)
            self.assertEqual({self.release.status(ordinal)["cluster_id"] for ordinal in range(5)}, {cluster_id})
            refused = self.release.try_upgrade({"replicas": 3})
            self.assertIn("troupemq cluster leave", refused.stderr)
            follow(self.release, "Removing nodes")
            self.release.wait_ready()
            self.assertEqual((self.release.members(), self.release.uids()), (THREE, before))
        backlog.verify("troupemq-2")

    def test_a_rollback_from_five_to_three_is_safe_visible_and_repairable(self) -> None:
        self.release.install()
        self.release.upgrade({"replicas": 5})
        self.release.wait_ready(5)
        self.release.wait_voters(5)
        with traffic(self.release):
            self.release.helm("rollback", "troupemq")
            self.release.wait_ready()
            self.release.wait_voters(3)
            self.assertEqual(self.release.status()["quorum"]["margin"], 1)
            self.assertRegex(output_of(self.release.troupemq(0, "cluster", "status")), "warning.*troupemq-3.*forget")

            # The evicted pod cannot return, so the other two must be a majority.
            self.release.kubectl("create", "quota", "full", "--hard=pods=3")
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "troupemq-2"}}
            path = f"/api/v1/namespaces/{self.release.namespace}/pods/troupemq-2/eviction"
            self.release.kubectl("create", "--raw", path, "--filename", "-", stdin=json.dumps(eviction))
            until("the evicted pod is gone", lambda: "troupemq-2" not in self.release.pods())
            Backlog(self.release).verify("troupemq-1")
            self.release.kubectl("delete", "quota", "full")
            self.release.kubectl("annotate", "statefulset/troupemq", "retry=now")
            self.release.wait_ready()

            follow(self.release, "Rolling back a scale-up")
            self.assertEqual(self.release.members(), THREE)

    def test_helm_takes_over_after_kubectl_scale(self) -> None:
        self.release.install()
        with traffic(self.release):
            self.release.kubectl("scale", "statefulset/troupemq", "--replicas=5")
            self.release.wait_ready(5)
            self.assertIn("--set replicas=5", self.release.try_upgrade({"replicas": 3}).stderr)
            follow(self.release, "After kubectl scale", 0)
            self.assertEqual(self.release.get("configmap", "troupemq-founding")["data"]["expected-nodes"], "5")
            helm_3 = run("helm", "version", "--short").startswith("v3")
            follow(self.release, "After kubectl scale", 1, replace={" --force-conflicts": ""} if helm_3 else None)
            self.assertEqual(self.release.get("statefulset", "troupemq")["spec"]["replicas"], 7)

    def test_volumes_grow_without_a_restart(self) -> None:
        self.release.install()
        storage_class = self.release.get("pvc", "data-troupemq-0")["spec"]["storageClassName"]
        if not self.release.get("storageclass", storage_class).get("allowVolumeExpansion"):
            self.skipTest(f"the storage class {storage_class} does not allow expansion")
        with traffic(self.release):
            before = self.release.uids()
            self.assertNotEqual(self.release.try_upgrade({"persistence": {"size": "20Gi"}}).returncode, 0)
            follow(self.release, "Growing the volumes")
            self.assertEqual(self.release.uids(), before)
        claims = self.release.get("pvc")["items"] + self.release.get("statefulset", "troupemq")["spec"]["volumeClaimTemplates"]
        self.assertEqual([claim["spec"]["resources"]["requests"]["storage"] for claim in claims], ["20Gi"] * 4)
