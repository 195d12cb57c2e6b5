"""Publishes a burst with a library's default settings: burst.py LIBRARY PORT LEVEL QOS COUNT."""

import asyncio
import sys

HOST = "127.0.0.1"
TOPIC = "burst"


def with_paho(port: int, level: int, qos: int, count: int) -> None:
    from paho.mqtt import client as paho
    from paho.mqtt.enums import CallbackAPIVersion, MQTTProtocolVersion

    client = paho.Client(CallbackAPIVersion.VERSION2, protocol=MQTTProtocolVersion(level))
    client.connect(HOST, port)
    while not client.is_connected():
        client.loop()
    client.loop_start()
    for sent in [client.publish(TOPIC, str(number), qos) for number in range(count)]:
        sent.wait_for_publish()
    client.disconnect()
    client.loop_stop()


async def with_gmqtt(port: int, level: int, qos: int, count: int) -> None:
    import gmqtt

    client = gmqtt.Client("gmqtt")
    await client.connect(HOST, port, version=level)
    for number in range(count):
        client.publish(TOPIC, str(number), qos=qos)
    # gmqtt does not report acknowledgements. The SUBACK follows them.
    subscribed = asyncio.Event()
    client.on_subscribe = lambda *_: subscribed.set()
    client.subscribe("done")
    await subscribed.wait()
    await client.disconnect()


async def with_aiomqtt(port: int, level: int, qos: int, count: int) -> None:
    import aiomqtt

    async with aiomqtt.Client(HOST, port, protocol=aiomqtt.ProtocolVersion(level)) as client:
        await asyncio.gather(*(client.publish(TOPIC, str(number), qos) for number in range(count)))


def main() -> None:
    library = sys.argv[1]
    port, level, qos, count = map(int, sys.argv[2:])
    if library == "paho":
        with_paho(port, level, qos, count)
    else:
        asyncio.run({"gmqtt": with_gmqtt, "aiomqtt": with_aiomqtt}[library](port, level, qos, count))


if __name__ == "__main__":
    main()
