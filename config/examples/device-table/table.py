"""Keeps a table of devices from $client-events. Usage: table.py DATABASE HOST:PORT..."""

import itertools
import json
import random
import sqlite3
import sys
import time
from typing import Any

import paho.mqtt.client as mqtt

# Events can arrive twice, and out of order at several instances. The highest version wins.
UPSERT = """
    INSERT INTO devices VALUES (?, ?, ?, ?)
    ON CONFLICT (client_id) DO UPDATE
    SET connected = excluded.connected, since = excluded.since, version = excluded.version
    WHERE excluded.version > devices.version
"""

database = sqlite3.connect(sys.argv[1], timeout=60)
database.execute("CREATE TABLE IF NOT EXISTS devices (client_id TEXT PRIMARY KEY, connected INT, since INT, version INT)")


def on_connect(client: mqtt.Client, *_: Any) -> None:
    client.subscribe("$share/table/$client-events/#", qos=1)


def on_message(_client: mqtt.Client, _userdata: Any, message: Any) -> None:
    event = json.loads(message.payload)
    if event["Was client ID broker-assigned?"]:
        return
    # The broker's property comes after the client's own, so it is the one that dict() keeps.
    version = int(dict(message.properties.UserProperty)["troupemq-version"])
    with database:  # Paho acknowledges the event after this has committed.
        database.execute(UPSERT, (event["Client ID"], event["Event type"] == "CONNECTED", event["Timestamp"], version))


for node in itertools.cycle(sys.argv[2:]):
    host, port = node.split(":")
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, protocol=mqtt.MQTTv5)
    client.on_connect, client.on_message = on_connect, on_message
    try:
        client.connect(host, int(port), keepalive=20)
        while client.loop() == mqtt.MQTT_ERR_SUCCESS:
            pass
    except OSError as error:
        print(f"cannot reach {node}: {error}", file=sys.stderr)
    time.sleep(random.random())
