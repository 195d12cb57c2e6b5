"""The other parties of the Kafka benchmark.

peer.py kafka                         runs a mock cluster and prints its addresses, until stdin closes
peer.py forward PORT SERVERS COUNT    forwards COUNT queued messages, and prints the seconds that it took
"""

import sys
import time

import paho.mqtt.client as mqtt
from confluent_kafka import KafkaError, Message, Producer
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

# The broker sends a client at most this many unacknowledged messages.
BATCH = 50
# A batch is also written after this many seconds without a new message.
PAUSE = 0.02


def kafka() -> None:
    host = Producer({"test.mock.num.brokers": 3, "log_level": 0})
    brokers = host.list_topics("readings", 30).brokers.values()
    print(",".join(f"{broker.host}:{broker.port}" for broker in brokers), flush=True)
    sys.stdin.read()


def forward(port: int, servers: str, count: int) -> None:
    """Acknowledges a message only after Kafka has, as the bridge does."""
    settings = {"acks": "all", "enable.idempotence": True, "partitioner": "murmur2_random", "linger.ms": 1}
    failures: list[KafkaError] = []

    def failed(error: KafkaError, _: Message) -> None:
        failures.append(error)

    producer = Producer({"bootstrap.servers": servers, "delivery.report.only.error": True, "on_delivery": failed, **settings})
    producer.produce("readings", b"warm-up")
    producer.flush()
    batch: list[mqtt.MQTTMessage] = []
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, "forwarder", protocol=mqtt.MQTTv5, manual_ack=True)
    client.on_message = lambda _client, _data, message: batch.append(message)
    properties = Properties(PacketTypes.CONNECT)
    properties.SessionExpiryInterval = 3600
    client.connect("127.0.0.1", port, clean_start=False, properties=properties)
    while not batch:
        client.loop(1)
    began, done = time.monotonic(), 0
    while done < count:
        before = len(batch)
        if client.loop(PAUSE) != mqtt.MQTT_ERR_SUCCESS:
            sys.exit("the MQTT connection ended")
        if len(batch) < BATCH and len(batch) > before:
            continue
        for message in batch:
            producer.produce("readings", message.payload, message.topic)
        if producer.flush(60) or failures:
            sys.exit(f"Kafka did not take a batch: {failures[:1]}")
        for message in batch:
            client.ack(message.mid, message.qos)
        done += len(batch)
        batch.clear()
    print(time.monotonic() - began)


if __name__ == "__main__":
    if sys.argv[1] == "kafka":
        kafka()
    else:
        forward(int(sys.argv[2]), sys.argv[3], int(sys.argv[4]))
