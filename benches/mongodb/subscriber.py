"""The usual alternative to the sink: a paho subscriber that writes batches with pymongo.

It resumes a persistent session, stores its backlog with majority and journal, and prints the
messages per second. With --early-ack it acknowledges before it writes, which can lose messages.
"""

import argparse
import datetime
import queue
import time

from paho.mqtt import client as mqtt
from pymongo import MongoClient, WriteConcern

BATCH = 200
# How long a batch waits for a further message.
LINGER_S = 0.001


def document(message: mqtt.MQTTMessage) -> dict[str, object]:
    return {
        "topic": message.topic,
        "payload": message.payload.decode(),
        "receivedAt": datetime.datetime.now(datetime.UTC),
        "receivedAtNanos": time.time_ns() % 1_000_000,
        "qos": message.qos,
        "retain": message.retain,
    }


def next_batch(inbox: "queue.SimpleQueue[mqtt.MQTTMessage]") -> list[mqtt.MQTTMessage]:
    batch = [inbox.get(timeout=60)]
    try:
        while len(batch) < BATCH:
            batch.append(inbox.get(timeout=LINGER_S))
    except queue.Empty:
        pass
    return batch


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("uri")
    parser.add_argument("mqtt_port", type=int)
    parser.add_argument("client_id")
    parser.add_argument("messages", type=int)
    parser.add_argument("--early-ack", action="store_true")
    arguments = parser.parse_args()

    database = MongoClient(arguments.uri)["troupemq_bench"]
    collection = database.get_collection(arguments.client_id, write_concern=WriteConcern(w="majority", j=True))
    collection.drop()
    inbox: queue.SimpleQueue[mqtt.MQTTMessage] = queue.SimpleQueue()
    client = mqtt.Client(
        mqtt.CallbackAPIVersion.VERSION2, arguments.client_id, clean_session=False, manual_ack=not arguments.early_ack
    )
    client.on_message = lambda _client, _data, message: inbox.put(message)
    client.connect("127.0.0.1", arguments.mqtt_port)
    began, stored = time.monotonic(), 0
    client.loop_start()
    while stored < arguments.messages:
        batch = next_batch(inbox)
        collection.insert_many([document(message) for message in batch], ordered=False)
        stored += len(batch)
        if not arguments.early_ack:
            for message in batch:
                client.ack(message.mid, message.qos)
    print(stored / (time.monotonic() - began))
    client.disconnect()
    client.loop_stop()


if __name__ == "__main__":
    main()
