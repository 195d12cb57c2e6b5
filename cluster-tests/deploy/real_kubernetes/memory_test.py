"""Pods with the chart's default values refuse what they have no memory for, and are not killed."""

import contextlib
import json
import os
from collections.abc import Iterator

from clients import Backlog, Client
from fleet_test import metric
from kube import local_only, output_of, report, until
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from release import ReleaseTest

QUOTA_EXCEEDED = 0x97
MIB = 1 << 20
SESSIONS = 200
PAYLOAD_BYTES = 250_000


@local_only
class Memory(ReleaseTest):
    def test_full_pods_refuse_more_until_the_operator_makes_room(self) -> None:
        self.release.install()
        self.password, self.pods = self.release.password(), self.release.pods()
        self.assertEqual({metric(pod, "troupemq_memory_limit_bytes") for pod in self.pods.values()}, {1024 * MIB})
        backlog = Backlog(self.release)
        for number in range(SESSIONS):
            self.assertTrue(self.admits(f"abandoned-{number}"))

        with self.connection("archive") as (client, _):
            self.fill(client)
            self.assertFalse(self.admits("new"))
            self.assertTrue(self.admits("abandoned-0"))
            backlog.verify("troupemq-1")
            report(output_of(self.release.troupemq(1, "cluster", "status")))
            self.assertRegex("\n".join(self.release.status(1)["warnings"]), "memory.*retained")
            report(f"MiB in use: {[metric(pod, 'troupemq_memory_used_bytes') // MIB for pod in self.pods.values()]}")

            command = ["client", "abandoned", "--offline-for", "0s", "--client-id", "abandoned-*", "--delete", "--json"]
            self.assertEqual(json.loads(output_of(self.release.troupemq(2, *command)))["total"], SESSIONS)
            for number in range(50):
                self.assertTrue(retain(client, number, b""))
            until("a new session is admitted", lambda: self.admits("new"))

        self.assertEqual([pod["status"]["containerStatuses"][0]["restartCount"] for pod in self.release.pods().values()], [0] * 3)
        self.assertEqual(self.release.ready_pods(), set(self.pods))

    @contextlib.contextmanager
    def connection(self, client_id: str) -> Iterator[tuple[Client, int]]:
        """Connects to the first pod's address with a persistent session. Also yields the Reason Code of the CONNACK."""
        client = Client(self.release, client_id, self.password)
        codes: list[int] = []
        client.paho.on_connect = lambda _client, _data, _flags, code, _properties: codes.append(code.value)
        properties = Properties(PacketTypes.CONNECT)
        properties.SessionExpiryInterval = 3600
        client.paho.connect(self.pods["troupemq-0"]["status"]["podIP"], keepalive=600, clean_start=False, properties=properties)
        # Paho reports a refusal as an error too.
        with contextlib.suppress(ConnectionError):
            client.pump(lambda: codes)
        self.assertIn(codes, ([0], [QUOTA_EXCEEDED]))
        yield client, codes[0]
        client.paho.disconnect()

    def admits(self, client_id: str) -> bool:
        with self.connection(client_id) as (_, code):
            return code == 0

    def fill(self, client: Client) -> None:
        stored = 0

        def is_full() -> bool:
            nonlocal stored
            while retain(client, stored, os.urandom(PAYLOAD_BYTES)):
                stored += 1
                self.assertLess(stored * PAYLOAD_BYTES, 544 * MIB, "the pods accept far more than their mark")
            return all(metric(pod, "troupemq_memory_full") for pod in self.pods.values())

        # Messages on their way count too, so the first refusal can come early.
        until("all pods are full", is_full)
        report(f"full after {stored * PAYLOAD_BYTES // MIB} MiB of retained messages")
        self.assertGreater(stored * PAYLOAD_BYTES, 384 * MIB)


def retain(client: Client, number: int, payload: bytes) -> bool:
    """Returns false if the broker refuses the message."""
    codes: list[int] = []
    client.paho.on_publish = lambda _client, _data, _id, code, _properties: codes.append(code.value)
    client.paho.publish(f"archive/{number}", payload, 1, retain=True)
    client.pump(lambda: codes)
    assert codes[0] < 0x80 or codes[0] == QUOTA_EXCEEDED, codes
    return codes[0] != QUOTA_EXCEEDED
