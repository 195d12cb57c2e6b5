"""Installing, `helm test`, the failover walk-through and uninstalling."""

import json

from clients import Backlog
from guide import follow
from release import ReleaseTest
from traffic import traffic


class Install(ReleaseTest):
    def test_the_guide_installs_and_fails_over(self) -> None:
        printed = follow(self.release, "Install", 1)
        self.assertRegex(printed, r"troupemq-test\n(.*\n){2}Phase: +Succeeded")
        self.assertEqual(self.release.members(), ["troupemq-0", "troupemq-1", "troupemq-2"])
        with traffic(self.release):
            printed = follow(self.release, "Try a failover")
            self.release.wait_ready()
        self.assertIn("plant/7/temperature 21.5\n", printed)
        events = [json.loads(line) for line in printed.splitlines() if line.startswith("{")]
        self.assertEqual([event["Event type"] for event in events], ["CONNECTED", "DISCONNECTED"] * 2, printed)

    def test_a_reinstall_keeps_the_data_and_the_password(self) -> None:
        self.release.install()
        backlog = Backlog(self.release)
        follow(self.release, "Uninstall", 0)
        self.release.wait_ready(0)
        self.release.install()
        backlog.verify()
        with traffic(self.release):
            pass
        follow(self.release, "Uninstall")
        self.assertEqual(self.release.get("pvc,secret,pod")["items"], [])

    def test_the_kustomize_recipe_has_only_its_own_user(self) -> None:
        follow(self.release, "Install with kustomize", 0, 1)
        password = (self.release.home / "password").read_text()
        self.assertEqual((self.release.home / "credentials.xml").read_text().count("<user>"), 1)
        with traffic(self.release, password=password):
            self.release.delete_pods(1)
            self.release.wait_ready()
        sample = self.release.troupemq(0, "bench", "connect", "--clients=1", "--user=analyst", "--password=analyst-secret")
        self.assertEqual(sample.returncode, 1, sample)
        self.assertRegex(sample.stdout + sample.stderr, "(?i)not ?authorized|bad ?user")

    def test_helm_test_uses_tls_and_fails_with_a_wrong_password(self) -> None:
        self.release.create_certificate("broker-tls", "mqtt.example.com")
        tls = {"enabled": True, "secretName": "broker-tls", "clientAuthentication": "REQUIRED"}
        self.release.install({"replicas": 1, "tls": tls, "tests": {"certificateSecret": "broker-tls"}})
        self.release.helm("test", "troupemq")
        self.release.kubectl("create", "secret", "generic", "wrong", "--from-literal=user=operator", "--from-literal=password=no")
        self.release.upgrade({"tests": {"loginSecret": "wrong"}})
        self.assertNotEqual(self.release.try_helm("test", "troupemq").returncode, 0)
        self.assertRegex(self.release.kubectl("logs", "troupemq-test"), "(?i)not ?authorized|bad ?user")
