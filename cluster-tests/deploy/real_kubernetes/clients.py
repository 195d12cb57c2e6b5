"""Paho clients that reach the brokers through `kubectl port-forward`."""

import contextlib
import json
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator

from kube import PATIENCE, until
from paho.mqtt import client as mqtt
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from release import Release


class Client:
    """A client with a persistent session."""

    def __init__(self, release: Release, client_id: str, password: str) -> None:
        self.release = release
        self.messages: list[mqtt.MQTTMessage] = []
        self.paho = mqtt.Client(CallbackAPIVersion.VERSION2, client_id, protocol=mqtt.MQTTv5)
        self.paho.username_pw_set("operator", password)
        self.paho.on_message = lambda _client, _data, message: self.messages.append(message)
        self.connack = "no CONNACK"
        self.paho.on_connect = lambda _client, _data, _flags, code, _properties: setattr(self, "connack", f"CONNACK: {code}")

    @contextlib.contextmanager
    def connected(self, pod: str) -> Iterator[None]:
        """Raises `ConnectionError` if the connection fails or breaks."""
        with self.release.forwarded(f"pod/{pod}", 1883) as port:
            properties = Properties(PacketTypes.CONNECT)
            properties.SessionExpiryInterval = 3600
            self.paho.connect("127.0.0.1", port, keepalive=30, clean_start=False, properties=properties)
            self.pump(self.paho.is_connected)
            yield
            self.paho.disconnect()

    def pump(self, done: Callable[[], object], seconds: float = PATIENCE) -> None:
        deadline = time.monotonic() + seconds
        while not done():
            assert time.monotonic() < deadline, f"the client timed out with {len(self.messages)} messages"
            if error := self.paho.loop(0.2):
                raise ConnectionError(f"{mqtt.error_string(error)} ({self.connack})")

    def subscribe(self, topic_filter: str, qos: int) -> None:
        granted: list[object] = []
        self.paho.on_subscribe = lambda _client, _data, _id, codes, _properties: granted.extend(code.value for code in codes)
        self.paho.subscribe(topic_filter, qos)
        self.pump(lambda: granted)
        assert granted == [qos], granted


class Backlog:
    """Acknowledged QoS 1 messages that wait for an offline session."""

    PAYLOADS = tuple(f"backlog {number:02};".encode() * 100 for number in range(20))

    def __init__(self, release: Release, password: str = "", pod: str = "troupemq-0") -> None:
        # The password is read once, so `verify` also fails if it has changed.
        password = password or release.password()
        self.subscriber, publisher = Client(release, "backlog-subscriber", password), Client(release, "backlog-publisher", password)
        with self.subscriber.connected(pod):
            self.subscriber.subscribe("backlog", 1)
        with publisher.connected(pod):
            for payload in self.PAYLOADS:
                publisher.pump(publisher.paho.publish("backlog", payload, 1).is_published)

    def verify(self, pod: str = "troupemq-0") -> None:
        with self.subscriber.connected(pod):
            self.subscriber.pump(lambda: len(self.subscriber.messages) >= len(self.PAYLOADS), seconds=60)
        assert tuple(message.payload for message in self.subscriber.messages) == self.PAYLOADS


class Watcher:
    """Reads the lifecycle events, and moves to a ready pod whenever its connection breaks."""

    def __init__(self, release: Release) -> None:
        self.client = Client(release, "watcher", release.password())
        with self.client.connected("troupemq-2"):
            self.client.subscribe("$client-events/#", 1)
        self.stopped = threading.Event()
        self.thread = threading.Thread(target=self.watch, daemon=True)
        self.thread.start()

    def watch(self) -> None:
        while not self.stopped.is_set():
            # The highest ordinal restarts first, so the watcher has to move too.
            pod = max(until("a pod is ready", self.client.release.ready_pods))
            with contextlib.suppress(ConnectionError), self.client.connected(pod):
                self.client.pump(self.stopped.is_set, seconds=3600)

    def stop(self) -> None:
        self.stopped.set()
        self.thread.join()

    def histories(self, prefix: str) -> dict[str, str]:
        """The events of each client whose id has the prefix: `+` for a connect and `-` for a disconnect."""
        histories: dict[str, str] = defaultdict(str)
        seen: set[tuple[int, bytes]] = set()
        for message in list(self.client.messages):
            # Events have QoS 1, so a new connection may repeat a packet, with DUP set.
            if message.dup and (message.mid, message.payload) in seen:
                continue
            seen.add((message.mid, message.payload))
            event = json.loads(message.payload)
            if event["Client ID"].startswith(prefix):
                histories[event["Client ID"]] += {"CONNECTED": "+", "DISCONNECTED": "-"}[event["Event type"]]
        return histories

    def describe(self, client_id: str) -> str:
        found = [message for message in self.client.messages if json.loads(message.payload)["Client ID"] == client_id]
        return "\n".join(f"packet {message.mid}: {message.payload.decode()}" for message in found)
