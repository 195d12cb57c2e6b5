"""Rolling restarts, invalid values, and upgrades from the first and the last released chart."""

import os
import re
from pathlib import Path

from clients import Backlog, Watcher
from guide import follow
from kube import CONTROL, IMAGE, LOCAL, REPOSITORY, attempt, output_of, report, run, until
from release import CHART, Json, ReleaseTest
from traffic import CLIENT_PREFIX, bench, traffic

FIRST_RELEASE = "5cd2421"
LAST_RELEASE = "8f300884"
CLIENTS = int(os.environ.get("CLIENTS") or 5000)


def queue_size(messages: int | str) -> Json:
    return {"extraConfig": f"<mqtt><queued-messages><max-queue-size>{messages}</max-queue-size></queued-messages></mqtt>"}


INVALID = queue_size("many")


class Upgrade(ReleaseTest):
    def wait_crashed(self, pod: str) -> None:
        def crashed() -> bool:
            containers = self.release.pods().get(pod, {}).get("status", {}).get("containerStatuses", [])
            return any(container["lastState"].get("terminated", {}).get("exitCode") == 2 for container in containers)

        until(f"{pod} rejects its configuration", crashed)

    def install_released(self, commit: str, values: Json) -> None:
        """Installs the chart of a commit, with the broker of the last release."""
        archive = self.release.home / "released.tar"
        if attempt("git", "-C", REPOSITORY, "archive", "--prefix=released/", "--output", archive, commit, CHART).returncode:
            self.skipTest(f"the git history has no commit {commit}")
        run("tar", "--extract", "--file", archive, "--directory", self.release.home)
        image = IMAGE
        if LOCAL and (program := os.environ.get("TROUPEMQ_LAST_BIN")):
            image = f"troupemq:release-{commit}"
            run(CONTROL, "image", Path(program).resolve(), image)
        else:
            report("without TROUPEMQ_LAST_BIN, the old chart runs the current broker")
        self.release.install(values | {"image": image_values(image)}, chart=f"released/{CHART}")

    def test_an_invalid_value_is_rejected_before_any_pod_changes(self) -> None:
        self.release.install()
        with traffic(self.release):
            before = self.release.uids()
            self.assertNotEqual(self.release.try_upgrade(INVALID).returncode, 0)
            self.assertIn("max-queue-size", follow(self.release, "Invalid values", 0))
            self.assertEqual(self.release.uids(), before)
            follow(self.release, "Invalid values", 1)
            self.release.delete_pods(1)
            self.release.wait_ready()

    def test_each_revision_keeps_its_configuration(self) -> None:
        self.release.install({"configCheck": {"enabled": False}})
        with traffic(self.release):
            # Anonymous access also stops using the Secret that the old pods mount.
            self.release.upgrade(INVALID | {"authentication": {"anonymous": True}})
            self.wait_crashed("troupemq-2")
            self.assertEqual(self.release.ready_pods(), {"troupemq-0", "troupemq-1"})
            # The mounted files of an old pod are still valid, so its container could restart.
            output_of(self.release.troupemq(0, "config", "check", "/etc/troupemq/conf/config.xml"))
            follow(self.release, "Invalid values", 2)
            self.release.wait_ready()

    def test_a_release_of_the_first_chart_upgrades_with_its_values_and_data(self) -> None:
        declared = {"declaredSharedSubscriptions": [{"shareName": "archive", "topicFilter": "archive/#"}]}
        self.install_released(FIRST_RELEASE, queue_size(4321) | declared | {"minReadySeconds": 2})
        cluster_id, backlog = self.release.status()["cluster_id"], Backlog(self.release)
        with traffic(self.release):
            # Pods of the old chart mount the shared ConfigMap, which even an unchecked value must not reach.
            self.release.upgrade(INVALID, "--no-hooks")
            self.wait_crashed("troupemq-2")
            self.release.upgrade(INVALID | {"logLevel": "debug"}, "--no-hooks")
            self.assertIn("4321", self.release.get("configmap", "troupemq-config")["data"]["config.xml"])
            self.release.helm("rollback", "troupemq", "1")
            self.release.kubectl("delete", "pod", "troupemq-2", "--ignore-not-found")
            self.release.wait_ready()
            self.release.upgrade({"image": image_values(IMAGE)})
            self.release.wait_rollout()
        self.assertEqual({pod["spec"]["containers"][0]["image"] for pod in self.release.pods().values()}, {IMAGE})
        self.assertEqual(self.release.status()["cluster_id"], cluster_id)
        settings = self.release.troupemq(0, "config", "check", "/etc/troupemq/conf/config.xml").stdout
        self.assertRegex(settings, r"max-queue-size +4,?321")
        self.assertIn("$share/archive/archive/#", settings)
        backlog.verify()

    def test_a_release_of_the_last_chart_upgrades_with_its_passwords_and_data(self) -> None:
        self.install_released(LAST_RELEASE, {"restApi": {"enabled": True}})
        cluster_id, backlog = self.release.status()["cluster_id"], Backlog(self.release)
        password, before = self.release.password("troupemq-api"), self.release.uids()
        with traffic(self.release):
            # Without TROUPEMQ_LAST_BIN the image is the same, so only the annotation may make the pods differ.
            self.release.upgrade({"image": image_values(IMAGE), "podAnnotations": {"upgraded": "yes"}})
            self.release.wait_rollout()
        self.assertFalse(before & self.release.uids())
        self.assertEqual((self.release.status()["cluster_id"], self.release.password("troupemq-api")), (cluster_id, password))
        self.assertIn("troupemq-2", output_of(self.release.troupemq(0, "top", "--once")))
        backlog.verify()

    def test_the_last_release_with_default_values_upgrades_under_a_fleet(self) -> None:
        self.install_released(LAST_RELEASE, {})
        before = self.release.uids()
        with bench(self.release, "fleet", "--devices 300 --rate 100") as result:
            self.release.upgrade({"image": image_values(IMAGE), "podAnnotations": {"upgraded": "yes"}})
            self.release.wait_rollout()
        report(f"upgrade: {result['figures']}")
        self.assertFalse(before & self.release.uids())
        self.assertTrue(result["ok"], (result["faults"], result["failures"]))
        self.assertGreater(result["figures"]["connections_lost"], 0)

    def test_a_rolling_restart_loses_nothing_and_lifecycle_events_alternate(self) -> None:
        # The watcher's queue holds every event, since the watcher moves too.
        self.release.install(queue_size(max(1000, 10 * CLIENTS)))
        watcher = Watcher(self.release)
        self.addCleanup(watcher.stop)
        with traffic(self.release, pairs=CLIENTS // 2, rate=max(20, CLIENTS // 5)):
            before = self.release.uids()
            self.release.kubectl("rollout", "restart", "statefulset/troupemq")
            self.release.wait_rollout()
            self.assertFalse(before & self.release.uids())

        def all_gone() -> dict[str, str] | None:
            histories = watcher.histories(CLIENT_PREFIX)
            # Each client connects before the restart and after it.
            done = [history for history in histories.values() if len(history) >= 4 and history.endswith("-")]
            return histories if len(done) == CLIENTS // 2 * 2 else None

        histories = until("every client has its last event", all_gone)
        broken = [client for client, history in histories.items() if not re.fullmatch(r"(\+-)+", history)]
        self.assertFalse(broken, "\n".join(map(watcher.describe, broken[:3])))
        most = max(map(len, histories.values())) // 2 - 1
        report(f"{len(histories)} clients, at most {most} reconnects each")
        # The Service picks a pod at random, so a client can land on each pod that has yet to restart.
        self.assertLessEqual(most, 3)


def image_values(image: str) -> Json:
    return dict(zip(("repository", "tag"), image.rsplit(":", 1), strict=True))
