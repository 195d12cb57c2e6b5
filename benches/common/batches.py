"""The usual alternative to a database sink: a paho subscriber that writes batches."""

import queue
import time
from collections.abc import Callable

from paho.mqtt import client as mqtt

# How long a batch waits for a further message.
LINGER_S = 0.001


def next_batch(inbox: "queue.SimpleQueue[mqtt.MQTTMessage]", size: int) -> list[mqtt.MQTTMessage]:
    batch = [inbox.get(timeout=60)]
    try:
        while len(batch) < size:
            batch.append(inbox.get(timeout=LINGER_S))
    except queue.Empty:
        pass
    return batch


def drain(
    port: int,
    client_id: str,
    messages: int,
    size: int,
    write: Callable[[list[mqtt.MQTTMessage]], object],
    early_ack: bool = False,
) -> float:
    """Resumes a persistent session, writes its backlog, and returns the messages per second.

    With `early_ack` it acknowledges before it writes, which can lose messages.
    """
    inbox: queue.SimpleQueue[mqtt.MQTTMessage] = queue.SimpleQueue()
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, client_id, clean_session=False, manual_ack=not early_ack)
    client.on_message = lambda _client, _data, message: inbox.put(message)
    client.connect("127.0.0.1", port)
    began, stored = time.monotonic(), 0
    client.loop_start()
    while stored < messages:
        batch = next_batch(inbox, size)
        write(batch)
        stored += len(batch)
        if not early_ack:
            for message in batch:
                client.ack(message.mid, message.qos)
    rate = stored / (time.monotonic() - began)
    client.disconnect()
    client.loop_stop()
    return rate
