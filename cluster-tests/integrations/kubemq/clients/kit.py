"""Addresses and clients for the tests in this folder. `../mod.rs` starts the nodes."""

import logging
import os
import queue
import time
import unittest
import urllib.request
import uuid

import grpc
import paho.mqtt.client as paho
from kubemq.grpc.kubemq_pb2_grpc import kubemqStub
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

import kubemq
from kubemq.grpc import kubemq_pb2 as pb

SOON = 20
QUIET = 0.4

# The SDK warns of each connection without TLS.
logging.disable(logging.WARNING)


def address(kind, node):
    addresses = os.environ[f"KUBEMQ_{kind}"].split(",")
    return addresses[node % len(addresses)]


def until(ask, within=SOON):
    """Returns the first true answer."""
    deadline = time.monotonic() + within
    while not (answer := ask()):
        assert time.monotonic() < deadline, "the condition did not come true"
        time.sleep(0.02)
    return answer


def metric(name, node=0):
    """The sum of a metric's samples."""
    with urllib.request.urlopen(f"http://{address('HTTP', node)}/metrics") as page:
        lines = page.read().decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith((name + " ", name + "{")))


class Inbox(queue.Queue):
    def take(self, count):
        return [self.get(timeout=SOON) for _ in range(count)]

    def next(self):
        return self.get(timeout=SOON)

    def rest(self):
        """Everything that arrives before a silence."""
        items = []
        try:
            while True:
                items.append(self.get(timeout=QUIET))
        except queue.Empty:
            return items


class Mqtt:
    """A paho client whose calls wait for their acknowledgements."""

    def __init__(self, where, client_id, protocol=paho.MQTTv5, password=None):
        self.id, self.inbox, self.answers = client_id, Inbox(), Inbox()
        self.client = paho.Client(paho.CallbackAPIVersion.VERSION2, client_id=client_id, protocol=protocol)
        self.client.on_message = lambda _client, _data, message: self.inbox.put(message)
        self.client.on_connect = lambda _client, _data, _flags, code, _properties: self.answers.put(code.value)
        self.client.on_subscribe = lambda _client, _data, _id, codes, _properties: self.answers.put(codes[0].value)
        self.client.on_publish = lambda _client, _data, _id, code, _properties: self.answers.put(code.value)
        if password:
            self.client.username_pw_set("label", password)
        host, port = where.split(":")
        self.client.connect(host, int(port))
        self.client.loop_start()
        self.connack = self.answers.next()

    def subscribe(self, topic_filter, qos=1):
        self.client.subscribe(topic_filter, qos)
        return self.answers.next()

    def publish(self, topic, payload, **named):
        properties = Properties(PacketTypes.PUBLISH)
        for name, value in named.items():
            setattr(properties, name, value)
        self.client.publish(topic, payload, qos=1, properties=properties if named else None)
        return self.answers.next()

    def close(self):
        self.client.disconnect()
        self.client.loop_stop()


class Stream:
    """A call that streams both ways."""

    def __init__(self, rpc):
        self.requests = queue.Queue()
        self.call = rpc(iter(self.requests.get, None), timeout=60)

    def send(self, request):
        self.requests.put(request)

    def ask(self, request):
        self.send(request)
        return next(self.call)

    def finish(self):
        """Half-closes, and returns the remaining replies."""
        self.send(None)
        return list(self.call)


class Case(unittest.TestCase):
    def setUp(self):
        self.name = "c" + uuid.uuid4().hex[:12]

    def sdk(self, kind, node, **options):
        client = kind(address=address("GRPC", node), client_id=f"sdk{node}", **options)
        self.addCleanup(client.close)
        return client

    def stub(self, node=0, options=()):
        channel = grpc.insecure_channel(address("GRPC", node), options=options)
        self.addCleanup(channel.close)
        return kubemqStub(channel)

    def mqtt(self, node, kind="MQTT", **options):
        client = Mqtt(address(kind, node), "m" + uuid.uuid4().hex[:12], **options)
        self.addCleanup(client.close)
        return client

    def token(self):
        """A cancellation token that ends with the test."""
        token = kubemq.CancellationToken()
        self.addCleanup(token.cancel)
        return token

    def listen(self, rpc, kind, channel, **more):
        """Subscribes through the stub. The headers come once the subscription is in effect."""
        request = pb.Subscribe(SubscribeTypeData=kind, ClientID="listener", Channel=channel, **more)
        call = rpc(request, timeout=60)
        self.addCleanup(call.cancel)
        call.initial_metadata()
        return call

    def fails(self, code, text, call, *arguments, **options):
        with self.assertRaises(grpc.RpcError) as caught:
            result = call(*arguments, **options)
            if isinstance(result, grpc.Call):
                next(result)
        self.assertEqual(caught.exception.code(), code, caught.exception.details())
        self.assertIn(text, caught.exception.details())

    def await_responder(self, kind, channel):
        """The SDKs do not tell when a subscription is in effect, so this asks until it is answered."""
        stub = self.stub()
        probe = pb.Request(RequestTypeData=kind, ClientID="probe", Channel=channel, Metadata="probe", Timeout=300)

        def answered():
            try:
                return stub.SendRequest(probe)
            except grpc.RpcError as error:
                self.assertIn("Error 301", error.details())
                return None

        until(answered)

    def subscribe_events(self, client, channel, group=None, probe=None):
        """Subscribes through the SDK, and sends probes to `probe` until one arrives."""
        inbox, probes, stub = Inbox(), Inbox(), self.stub()
        subscription = kubemq.EventsSubscription(
            channel=channel,
            group=group,
            on_receive_event_callback=lambda event: (probes if event.metadata == "probe" else inbox).put(event),
        )
        client.subscribe_to_events(subscription, self.token())
        event = pb.Event(ClientID="probe", Channel=probe or channel, Metadata="probe")
        until(lambda: stub.SendEvent(event) and not probes.empty())
        return inbox

    def respond_to_queries(self, client, channel, answer, group=None):
        """`answer` gives the fields of the response. Returns the queries that arrive."""
        inbox = Inbox()

        def on_query(query):
            fields = {"is_executed": True}
            if query.metadata != "probe":
                inbox.put(query)
                fields |= answer(query)
            client.send_response_message(kubemq.QueryResponse(query_received=query, **fields))

        subscription = kubemq.QueriesSubscription(channel=channel, group=group, on_receive_query_callback=on_query)
        client.subscribe_to_queries(subscription, self.token())
        self.await_responder(pb.Request.Query, channel)
        return inbox

    def respond_to_commands(self, client, channel):
        """Executes every command but one with the body `fail`. Returns the commands that arrive."""
        inbox = Inbox()

        def on_command(command):
            if command.metadata != "probe":
                inbox.put(command)
            failed = command.body == b"fail"
            response = kubemq.CommandResponse(
                command_received=command,
                is_executed=not failed,
                error="it failed" if failed else "",
                body=b"never passed on",
                tags={"by": "responder"},
            )
            client.send_response_message(response)

        subscription = kubemq.CommandsSubscription(channel=channel, on_receive_command_callback=on_command)
        client.subscribe_to_commands(subscription, self.token())
        self.await_responder(pb.Request.Command, channel)
        return inbox
