"""Reads and writes Kafka topics with confluent-kafka. Bytes are base64 in the JSON.

client.py SERVERS create TOPIC PARTITIONS
client.py SERVERS delete TOPIC
client.py SERVERS write TOPIC FILE     FILE holds a list of {key, value, headers, partition}
client.py SERVERS read TOPIC           prints one record per line until it is killed
client.py SERVERS committed TOPIC GROUP  prints the sum of the group's offsets, or -1 if one is missing
"""

import base64
import json
import sys
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic


def encode(data):
    return None if data is None else base64.b64encode(data).decode()


def decode(text):
    return None if text is None else base64.b64decode(text)


def create(settings, topic, partitions):
    admin = AdminClient(settings)
    admin.create_topics([NewTopic(topic, int(partitions))])[topic].result(30)


def delete(settings, topic):
    admin = AdminClient(settings)
    admin.delete_topics([topic])[topic].result(30)


def write(settings, topic, file):
    failures = []
    producer = Producer({**settings, "max.in.flight": 1})
    for record in json.loads(Path(file).read_text()):
        producer.produce(
            topic,
            key=decode(record["key"]),
            value=decode(record["value"]),
            headers=[(name, decode(value)) for name, value in record["headers"]],
            partition=record["partition"],
            on_delivery=lambda error, _: error and failures.append(error),
        )
    assert producer.flush(30) == 0
    assert not failures, failures


def open_consumer(settings, topic, group):
    tuning = {"fetch.wait.max.ms": 20, "reconnect.backoff.max.ms": 200, "fetch.error.backoff.ms": 50}
    consumer = Consumer({**settings, **tuning, "group.id": group, "enable.auto.commit": False, "auto.offset.reset": "earliest"})
    return consumer, consumer.list_topics(topic, 30).topics[topic].partitions


def read(settings, topic):
    consumer, partitions = open_consumer(settings, topic, "reader")
    consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in partitions])
    print(flush=True)
    while True:
        for message in consumer.consume(1000, 0.02):
            if message.error() is None:
                record = {
                    "key": encode(message.key()),
                    "value": encode(message.value()),
                    "headers": [(name, encode(value)) for name, value in message.headers() or []],
                    "partition": message.partition(),
                    "timestamp": message.timestamp()[1],
                }
                print(json.dumps(record))
        sys.stdout.flush()


def committed(settings, topic, group):
    consumer, partitions = open_consumer(settings, topic, group)
    offsets = [found.offset for found in consumer.committed([TopicPartition(topic, p) for p in partitions], 30)]
    print(-1 if min(offsets) < 0 else sum(offsets))


if __name__ == "__main__":
    servers, command, *arguments = sys.argv[1:]
    commands = {"create": create, "delete": delete, "write": write, "read": read, "committed": committed}
    commands[command]({"bootstrap.servers": servers, "log_level": 0}, *arguments)
