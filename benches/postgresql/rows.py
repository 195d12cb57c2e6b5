"""A paho subscriber that stores its backlog with psycopg, in the columns of the sink's default table.

It acknowledges a batch after its commit, and prints the messages per second. It uses MQTT 3.1.1, which paho decodes faster.
"""

import argparse
import datetime
import json

import psycopg
from batches import drain
from paho.mqtt import client as mqtt

# The sink's default.
BATCH = 10000
COLUMNS = "readings (received_at, topic, qos, retain, payload, payload_json, properties)"
# One statement for a batch, with an array for each column, as the sink has it.
INSERT = f"""INSERT INTO {COLUMNS} SELECT received_at, topic, qos, retain, payload, json::jsonb, properties::jsonb
FROM unnest(%b::timestamptz[], %b::text[], %b::smallint[], %b::boolean[], %b::bytea[], %b::text[], %b::text[])
AS batch (received_at, topic, qos, retain, payload, json, properties)"""


def as_json(payload: bytes) -> str | None:
    try:
        text = payload.decode()
        json.loads(text)
    except ValueError:
        return None
    return text


def rows(batch: list[mqtt.MQTTMessage]) -> list[tuple[object, ...]]:
    now = datetime.datetime.now(datetime.UTC)
    return [(now, it.topic, it.qos, it.retain, it.payload, as_json(it.payload), None) for it in batch]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("url")
    parser.add_argument("mqtt_port", type=int)
    parser.add_argument("client_id")
    parser.add_argument("messages", type=int)
    parser.add_argument("statement", choices=["INSERT", "COPY"])
    arguments = parser.parse_args()
    cursor = psycopg.connect(arguments.url, autocommit=True).cursor()

    def insert(batch: list[mqtt.MQTTMessage]) -> None:
        cursor.execute(INSERT, [list(column) for column in zip(*rows(batch), strict=True)], prepare=True)

    def copy(batch: list[mqtt.MQTTMessage]) -> None:
        with cursor.copy(f"COPY {COLUMNS} FROM STDIN") as stream:
            for row in rows(batch):
                stream.write_row(row)

    write = copy if arguments.statement == "COPY" else insert
    print(drain(arguments.mqtt_port, arguments.client_id, arguments.messages, BATCH, write))


if __name__ == "__main__":
    main()
