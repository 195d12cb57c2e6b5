"""A new cluster secret, renewals of the certificate between pods, and the values for Argo CD."""

import secrets
import ssl
import textwrap

from clients import Backlog
from guide import blocks, follow
from kube import IMAGE, local_only, report, run, until
from release import BROKERS, CHART, ReleaseTest
from traffic import traffic

RENEW = "Renew the certificate between pods"
PEERS = "*.troupemq-peers"


class Secrets(ReleaseTest):
    def wait_refused(self, ordinal: int, reason: str) -> None:
        def refused() -> str | None:
            what = str((self.release.status(ordinal).get("waiting_for") or {}).get("what"))
            return what if reason in what else None

        report(until(f"pod {ordinal} is not ready because of {reason}", refused))

    def test_the_cluster_secret_changes_and_an_upgrade_keeps_it(self) -> None:
        self.release.install()
        cluster_id, backlog = self.release.status()["cluster_id"], Backlog(self.release)
        old = self.release.get("secret", "troupemq-cluster")["data"]
        follow(self.release, "Change the cluster secret")
        new = self.release.get("secret", "troupemq-cluster")["data"]
        self.assertNotEqual(new, old)
        self.assertEqual((len(self.release.ready_pods()), self.release.status()["cluster_id"]), (3, cluster_id))
        self.release.upgrade({"cluster": {"bootstrap": "manual"}})
        self.assertEqual(self.release.get("secret", "troupemq-cluster")["data"], new)

        # One pod alone gets another secret.
        options = [] if run("helm", "version", "--short").startswith("v3") else ["--force-conflicts"]
        self.release.upgrade({"cluster": {"secret": secrets.token_hex(16)}}, *options)
        self.release.delete_pods(2)
        self.wait_refused(2, "refused by the peer: the cluster secrets differ")
        self.release.kubectl("delete", "pod", "--selector", BROKERS)
        self.release.wait_ready()
        backlog.verify("troupemq-2")

    def renew(self, ca: str) -> str:
        """Puts a new certificate from this CA into the Secret, and returns it."""
        self.release.issue_certificate(PEERS, ca)
        follow(self.release, RENEW, 0)
        # A change to a pod makes the kubelet update its files at once.
        self.release.kubectl("annotate", "pods", "--selector", BROKERS, "--overwrite", f"renewed={secrets.token_hex(4)}")
        return (self.release.home / "tls.crt").read_text()

    def certificates(self) -> list[str]:
        """The certificate that each pod shows to a peer that connects now."""
        return [ssl.get_server_certificate((pod["status"]["podIP"], 7000), timeout=30) for pod in self.release.pods().values()]

    def refused_reloads(self) -> int:
        return sum("refused to reload" in warning for warning in until("a pod responds", self.release.status)["warnings"])

    @local_only
    def test_a_wrong_renewal_is_refused_and_a_right_one_needs_no_restart(self) -> None:
        self.release.create_certificate("node-tls", PEERS)
        self.release.install({"cluster": {"tls": {"enabled": True, "secretName": "node-tls"}}})
        first = (self.release.home / "tls.crt").read_text()
        self.release.create_ca("other-ca")
        with traffic(self.release):
            self.renew("other-ca")
            until("all pods warn", lambda: self.refused_reloads() == 3)
            self.assertEqual(self.certificates(), [first] * 3)
            self.release.delete_pods(2)
            self.wait_refused(2, "is not signed by a CA in the trust store")
            until("the other pods serve", lambda: self.release.ready_pods() == {"troupemq-0", "troupemq-1"})

            before, renewed = self.release.uids(), self.renew("ca")
            until("all pods use the new certificate", lambda: self.certificates() == [renewed] * 3)
            self.release.wait_ready()
            until("no pod warns", lambda: self.refused_reloads() == 0)
            self.assertEqual(self.release.uids(), before)
            self.release.delete_pods(0)
            self.release.wait_ready()
        self.assertNotIn("refused to reload", follow(self.release, RENEW, 1))

    def sync(self, values: str) -> None:
        """Renders and applies the chart as Argo CD does."""
        (self.release.home / "argo-cd.yaml").write_text(values)
        manifests = self.release.helm("template", "troupemq", CHART, "--no-hooks", "--values", "argo-cd.yaml")
        self.release.kubectl("apply", "--filename", "-", stdin=manifests)
        self.release.wait_rollout()

    def test_the_values_for_argo_cd_survive_further_syncs(self) -> None:
        application = blocks("Argo CD", "docs/kubernetes-values.md", "yaml")[0]
        values = textwrap.dedent(application.partition("valuesObject:\n")[2])
        values = values.replace("registry.example/troupemq", IMAGE.rsplit(":", 1)[0])
        follow(self.release, "Install with kustomize", 0)
        self.release.kubectl("create", "namespace", self.release.namespace)
        self.release.kubectl("apply", "--filename", "troupemq-cluster.yaml", "--filename", "troupemq-users.yaml")
        self.sync(values)
        before, backlog = self.release.uids(), Backlog(self.release, (self.release.home / "password").read_text())
        self.sync(values.replace("bootstrap: all", "bootstrap: manual"))
        self.assertEqual(self.release.get("configmap", "troupemq-founding")["data"]["bootstrap"], "manual")
        self.assertEqual(self.release.uids(), before)
        self.release.delete_pods(2)
        self.release.wait_ready()
        backlog.verify("troupemq-2")
