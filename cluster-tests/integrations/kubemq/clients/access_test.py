"""Tokens and permissions, on a gRPC port that requires a client certificate."""

import base64
import hmac
import json
import os
import pathlib
import time

import grpc
from kit import SOON, Case, address, kubemqStub, pb

import kubemq

CA, CERTIFICATE, KEY = (os.environ[f"KUBEMQ_{name}"] for name in ("CA", "CERTIFICATE", "KEY"))
UNAUTHENTICATED, DENIED = grpc.StatusCode.UNAUTHENTICATED, grpc.StatusCode.PERMISSION_DENIED
SERVER = address("GRPC", 0).replace("127.0.0.1", "localhost")


def jwt(*topics, seconds=600):
    def encode(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    claims = {"sub": "ann", "exp": int(time.time()) + seconds, "permissions": [{"topic": topic} for topic in topics]}
    signed = b".".join(encode(json.dumps(part).encode()) for part in ({"alg": "HS256", "typ": "JWT"}, claims))
    return (signed + b"." + encode(hmac.digest(os.environ["KUBEMQ_SECRET"].encode(), signed, "sha256"))).decode()


def bearing(token):
    return {"metadata": [("authorization", token)], "timeout": SOON}


class Access(Case):
    def secure(self, *identity):
        credentials = grpc.ssl_channel_credentials(*(pathlib.Path(path).read_bytes() for path in (CA, *identity)))
        channel = grpc.secure_channel(SERVER, credentials)
        self.addCleanup(channel.close)
        return kubemqStub(channel)

    def test_the_port_needs_tls_and_a_certificate(self):
        for stub in (self.stub(), self.secure()):
            self.fails(grpc.StatusCode.UNAVAILABLE, "", stub.Ping, pb.Empty(), timeout=SOON)

    def test_only_ping_needs_no_token(self):
        stub, event = self.secure(KEY, CERTIFICATE), pb.Event(ClientID="c", Channel="a", Body=b"x")
        self.assertTrue(stub.Ping(pb.Empty()).Host)
        self.fails(UNAUTHENTICATED, "Error 421", stub.SendEvent, event)
        self.fails(UNAUTHENTICATED, "Error 421", stub.SendEventsStream, iter([event]), **bearing(os.environ["KUBEMQ_FORGED"]))
        self.fails(UNAUTHENTICATED, "Error 421", stub.QueuesDownstream, iter([pb.QueuesDownstreamRequest(ClientID="c")]))
        self.assertEqual(self.mqtt(0, password=os.environ["KUBEMQ_FORGED"]).connack, 0x86)

    def test_the_sdk_and_mqtt_use_the_same_token(self):
        token = jwt("queues/own/#")
        tls = {"tls": True, "tls_ca_file": CA, "tls_cert_file": CERTIFICATE, "tls_key_file": KEY}
        client = kubemq.QueuesClient(address=SERVER, client_id="sdk", auth_token=token, **tls)
        self.addCleanup(client.close)
        device = self.mqtt(0, password=token)
        self.assertEqual([device.publish("queues/own/a", "x"), device.publish("queues/other", "x")], [0, 0x87])
        self.assertEqual([one.body for one in client.receive_queue_messages("own.a", 1, 10, auto_ack=True).messages], [b"x"])
        for channel, dead_letter in [("other", ""), ("own.a", "other")]:
            message = kubemq.QueueMessage(
                channel=channel, body=b"x", max_receive_count=bool(dead_letter), max_receive_queue=dead_letter
            )
            self.assertIn("Error 412", client.send_queue_message(message).error)
        self.assertIn("Error 412", client.receive_queue_messages("other", 1, 1).error)
        self.secure(KEY, CERTIFICATE).SendQueueMessage(
            pb.QueueMessage(ClientID="c", Channel="other", Body=b"x"), **bearing(jwt("#"))
        )
        self.assertEqual([channel.name for channel in client.list_queues_channels("")], ["own.a"])
        with self.assertRaisesRegex(Exception, "Error 412"):
            client.delete_queues_channel("other")

    def test_each_pattern_has_its_own_permissions(self):
        stub, own = self.secure(KEY, CERTIFICATE), bearing(jwt("events/own/#"))
        self.assertTrue(stub.SendEvent(pb.Event(ClientID="c", Channel="own.a", Body=b"x"), **own).Sent)
        for rpc, request in [
            (stub.SendEvent, pb.Event(ClientID="c", Channel="other", Body=b"x")),
            (stub.SendEvent, pb.Event(ClientID="c", Channel="own.a", Body=b"x", Store=True)),
            (stub.SubscribeToEvents, pb.Subscribe(ClientID="c", Channel=">", SubscribeTypeData=1)),
            (stub.SubscribeToRequests, pb.Subscribe(ClientID="c", Channel="own.a", SubscribeTypeData=3)),
            (stub.SendRequest, pb.Request(ClientID="c", Channel="own.a", Body=b"x", RequestTypeData=2, Timeout=1)),
            (stub.SendQueueMessage, pb.QueueMessage(ClientID="c", Channel="own.a", Body=b"x")),
            (stub.ReceiveQueueMessages, pb.ReceiveQueueMessagesRequest(ClientID="c", Channel="own.a", MaxNumberOfMessages=1)),
            (stub.AckAllQueueMessages, pb.AckAllQueueMessagesRequest(ClientID="c", Channel="own.a")),
        ]:
            self.fails(DENIED, "Error 412", rpc, request, **own)

    def test_a_subscription_ends_with_its_token(self):
        request = pb.Subscribe(ClientID="c", Channel="own.>", SubscribeTypeData=1)
        stub = self.secure(KEY, CERTIFICATE)
        stub.Ping(pb.Empty())
        self.fails(
            UNAUTHENTICATED,
            "the credentials have expired",
            stub.SubscribeToEvents,
            request,
            **bearing(jwt("events/own/#", seconds=3)),
        )
