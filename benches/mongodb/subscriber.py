"""The usual alternative to the sink: a paho subscriber that writes batches with pymongo.

It resumes a persistent session, stores its backlog with majority and journal, and prints the
messages per second. With --early-ack it acknowledges before it writes, which can lose messages.
"""

import argparse
import datetime
import time

from batches import drain
from paho.mqtt import client as mqtt
from pymongo import MongoClient, WriteConcern

BATCH = 200


def document(message: mqtt.MQTTMessage) -> dict[str, object]:
    return {
        "topic": message.topic,
        "payload": message.payload.decode(),
        "receivedAt": datetime.datetime.now(datetime.UTC),
        "receivedAtNanos": time.time_ns() % 1_000_000,
        "qos": message.qos,
        "retain": message.retain,
    }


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

    def write(batch: list[mqtt.MQTTMessage]) -> None:
        collection.insert_many([document(message) for message in batch], ordered=False)

    print(drain(arguments.mqtt_port, arguments.client_id, arguments.messages, BATCH, write, arguments.early_ack))


if __name__ == "__main__":
    main()
