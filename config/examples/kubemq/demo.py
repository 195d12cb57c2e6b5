"""A device on MQTT and a service on KubeMQ's SDK. Usage: demo.py [MQTT port] [gRPC port]"""

import queue
import sys

import paho.mqtt.client as paho
from kubemq.pubsub.events_store_subscription import EventStoreStartPosition
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

import kubemq

WAIT_S = 10


class Device:
    """An MQTT 5 client."""

    def __init__(self, port: int) -> None:
        self.inbox: queue.Queue[paho.MQTTMessage] = queue.Queue()
        subscribed: queue.Queue[None] = queue.Queue()
        self.client = paho.Client(paho.CallbackAPIVersion.VERSION2, client_id="pump1", protocol=paho.MQTTv5)
        self.client.on_message = lambda _client, _data, message: self.inbox.put(message)
        self.client.on_connect = lambda client, *_: client.subscribe([("events/plant/+", 1), ("$reply/pump1/inbox", 1)])
        self.client.on_subscribe = lambda *_: subscribed.put(None)
        self.client.connect("127.0.0.1", port)
        self.client.loop_start()
        subscribed.get(timeout=WAIT_S)

    def publish(self, topic: str, payload: str, properties: Properties | None = None) -> None:
        self.client.publish(topic, payload, qos=1, properties=properties).wait_for_publish(WAIT_S)


def event(device: Device, service: kubemq.PubSubClient) -> None:
    service.send_event(kubemq.EventMessage(channel="plant.shift", body=b"night"))
    message = device.inbox.get(timeout=WAIT_S)
    print(f"event: the device got {message.payload.decode()} on {message.topic}")


def replay(device: Device, service: kubemq.PubSubClient, cancel: kubemq.CancellationToken) -> None:
    for pressure in ("2.1", "2.4"):
        device.publish("store/pump1/pressure", pressure)
    events: queue.Queue[kubemq.EventStoreReceived] = queue.Queue()
    subscription = kubemq.EventsStoreSubscription(
        channel="pump1.pressure",
        events_store_type=EventStoreStartPosition.StartFromFirst,
        on_receive_event_callback=events.put,
    )
    service.subscribe_to_events_store(subscription, cancel)
    for _ in range(2):
        stored = events.get(timeout=WAIT_S)
        print(f"store: the service replayed number {stored.sequence}, {stored.body.decode()}")


def job(device: Device, service: kubemq.QueuesClient) -> None:
    device.publish("queues/jobs/maintenance", "replace the seal")
    for message in service.receive_queue_messages("jobs.maintenance", 1, WAIT_S).messages:
        print(f"queue: the service took the job '{message.body.decode()}'")
        message.ack()


def query(device: Device, service: kubemq.CQClient, cancel: kubemq.CancellationToken) -> None:
    def answer(request: kubemq.QueryReceived) -> None:
        service.send_response_message(kubemq.QueryResponse(query_received=request, is_executed=True, body=b"3.0"))

    service.subscribe_to_queries(kubemq.QueriesSubscription(channel="limits", on_receive_query_callback=answer), cancel)
    properties = Properties(PacketTypes.PUBLISH)
    properties.ResponseTopic = "$reply/pump1/inbox"
    # A request without a responder gets no reply, so a device needs its own timeout.
    for _ in range(WAIT_S * 2):
        device.publish("queries/limits", "pressure", properties)
        try:
            reply = device.inbox.get(timeout=0.5)
        except queue.Empty:
            continue
        print(f"query: the device was told {reply.payload.decode()}")
        return
    sys.exit("no responder answered")


def main(mqtt_port: str = "1883", grpc_port: str = "50000") -> None:
    device, address, cancel = Device(int(mqtt_port)), f"127.0.0.1:{grpc_port}", kubemq.CancellationToken()
    with (
        kubemq.PubSubClient(address=address, client_id="service") as events,
        kubemq.QueuesClient(address=address, client_id="service") as queues,
        kubemq.CQClient(address=address, client_id="service") as requests,
    ):
        event(device, events)
        replay(device, events, cancel)
        job(device, queues)
        query(device, requests, cancel)
        cancel.cancel()


if __name__ == "__main__":
    main(*sys.argv[1:])
