"""What the SDKs would not send: bad input, floods and stalls, through the bare stub.

The node has small limits; see `../sdk.rs`.
"""

import os
import pathlib
import unittest
import urllib.request

import grpc
from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet
from kit import SOON, Case, Stream, address, metric, pb, until

INTERNAL, EXHAUSTED = grpc.StatusCode.INTERNAL, grpc.StatusCode.RESOURCE_EXHAUSTED
MIB = 1024 * 1024
UNKNOWN_TRANSACTION = "transaction is completed or transaction id not found"


def facts(file):
    """Every rpc, field and enum value of a descriptor."""
    for service in file.service:
        for rpc in service.method:
            yield (
                file.package,
                service.name,
                rpc.name,
                rpc.input_type,
                rpc.output_type,
                rpc.client_streaming,
                rpc.server_streaming,
            )
    for message in file.message_type:
        for field in message.field:
            yield message.name, field.name, field.number, field.type, field.type_name, field.label
    for enum in [*file.enum_type, *(enum for message in file.message_type for enum in message.enum_type)]:
        for value in enum.value:
            yield enum.name, value.name, value.number


class Schema(unittest.TestCase):
    def test_the_descriptor_has_everything_that_the_sdk_has(self):
        path = pathlib.Path(__file__).parents[4] / "src/kubemq/grpc/proto/kubemq.binpb"
        (ours,) = FileDescriptorSet.FromString(path.read_bytes()).file
        theirs = set(facts(FileDescriptorProto.FromString(pb.DESCRIPTOR.serialized_pb)))
        self.assertGreater(len(theirs), 150)
        self.assertEqual(theirs - set(facts(ours)), set())


class BadInput(Case):
    def test_events_subscriptions_and_requests(self):
        stub = self.stub()
        event = {"ClientID": "c", "Channel": "a", "Body": b"x"}
        subscribe = {"ClientID": "c", "Channel": "a", "SubscribeTypeData": 2, "EventsStoreTypeData": 1}
        request = {**event, "RequestTypeData": 2, "Timeout": 100}
        names = [
            ({"ClientID": ""}, 101),
            ({"Channel": ""}, 102),
            ({"Channel": "a.*"}, 107),
            ({"Channel": "a b"}, 108),
            ({"Channel": "a."}, 119),
        ]
        starts = [({"EventsStoreTypeData": kind}, number) for kind, number in [(0, 111), (4, 112), (5, 113), (6, 114)]]
        for rpc, message, valid, cases in [
            (stub.SendEvent, pb.Event, event, [*names, ({"Body": b""}, 110), ({"Store": True, "Channel": ">"}, 107)]),
            (
                stub.SubscribeToEvents,
                pb.Subscribe,
                subscribe,
                [*names, *starts, ({"SubscribeTypeData": 1}, 118), ({"SubscribeTypeData": 3}, 207)],
            ),
            (stub.SubscribeToRequests, pb.Subscribe, subscribe, [({}, 207), ({"SubscribeTypeData": 4, "Channel": ""}, 102)]),
            (
                stub.SendRequest,
                pb.Request,
                request,
                [*names, ({"Timeout": 0}, 109), ({"Body": b""}, 115), ({"CacheKey": "k"}, 116)],
            ),
            (stub.SendRequest, pb.Request, request, [({"RequestTypeData": 0}, 206), ({}, 301)]),
            (stub.SendResponse, pb.Response, {"ClientID": "c", "ReplyChannel": "r"}, [({}, 117), ({"ReplyChannel": ""}, 102)]),
        ]:
            for change, number in cases:
                with self.subTest(message=message.__name__, change=change):
                    self.fails(INTERNAL, f"Error {number}:", rpc, message(**valid | change), timeout=SOON)
        self.fails(INTERNAL, "longer than 1024 bytes", stub.SendEvent, pb.Event(**event | {"Channel": "x" * 1025}))
        stub.SendResponse(pb.Response(ClientID="c", RequestID="r", ReplyChannel="_INBOX.late"))

    def test_an_event_stream_survives_errors_and_answers_only_stored_or_failed_events(self):
        stream = Stream(self.stub().SendEventsStream)
        for name, channel, store in [("plain", "a", False), ("bad", "a b", False), ("stored", "a", True)]:
            stream.send(pb.Event(EventID=name, ClientID="c", Channel=channel, Body=b"x", Store=store))
        self.assertEqual([(result.EventID, result.Sent) for result in stream.finish()], [("bad", False), ("stored", True)])

    def test_refused_events_of_a_stream_are_counted(self):
        def errors():
            with urllib.request.urlopen(f"http://{address('HTTP', 0)}/metrics") as page:
                samples = dict(line.rsplit(" ", 1) for line in page.read().decode().splitlines() if line.startswith("kubemq_"))
            name = 'kubemq_mqtt_operations_total{{operation="publish_{}",status="error"}}'
            return [float(samples[name.format(pattern)]) for pattern in ("events", "store")]

        events, stored = errors()
        stream = Stream(self.stub().SendEventsStream)
        for channel, store in [("m.a;routes:x", False), ("m.a;queues:", False), ("a b", True)]:
            stream.send(pb.Event(ClientID="c", Channel=channel, Body=b"x", Store=store))
        stream.finish()
        self.assertEqual(errors(), [events + 2, stored + 1])

    def test_queue_errors_are_in_the_result(self):
        stub = self.stub()

        def message(channel="q", **policy):
            return pb.QueueMessage(ClientID="c", Channel=channel, Body=b"x", Policy=pb.QueueMessagePolicy(**policy))

        messages = [
            message("q.*"),
            message(ExpirationSeconds=43201),
            message(MaxReceiveCount=-1),
            message(DelaySeconds=43201),
            message(),
        ]
        batch = stub.SendQueueMessagesBatch(pb.QueueMessagesBatchRequest(BatchID="b", Messages=messages))
        self.assertEqual([result.Error[:9] for result in batch.Results], ["Error 120", "Error 133", "Error 134", "Error 135", ""])
        self.assertTrue(batch.HaveErrors and all(result.MessageID for result in batch.Results))
        self.fails(grpc.StatusCode.UNKNOWN, "empty messages batch", stub.SendQueueMessagesBatch, pb.QueueMessagesBatchRequest())
        for count, wait, number in [(0, 1, 122), (1025, 1, 122), (1, -1, 136), (1, 3601, 136)]:
            request = pb.ReceiveQueueMessagesRequest(ClientID="c", Channel="q", MaxNumberOfMessages=count, WaitTimeSeconds=wait)
            self.assertIn(f"Error {number}:", stub.ReceiveQueueMessages(request).Error)

    def test_an_oversized_message_is_refused(self):
        stub, large = self.stub(), pb.QueueMessage(ClientID="c", Channel="q", Body=bytes(4 * MIB))
        self.fails(EXHAUSTED, "too large", stub.SendQueueMessage, large)
        self.fails(EXHAUSTED, "too large", Stream(stub.QueuesUpstream).ask, pb.QueuesUpstreamRequest(Messages=[large]))
        self.assertTrue(stub.SendEvent(pb.Event(ClientID="c", Channel="a", Body=bytes(4 * MIB - 100))).Sent)

    def test_the_largest_queue_message_fits_into_a_response_of_4_mib(self):
        stub, name, limit = self.stub(), self.name.ljust(1024, "x"), 4 * MIB - 8192

        def send(size):
            policy = pb.QueueMessagePolicy(MaxReceiveCount=5, MaxReceiveQueue="d" * 1024)
            message = pb.QueueMessage(MessageID="m", ClientID="c", Channel=name, Body=bytes(size - 2), Policy=policy)
            return stub.SendQueueMessage(message)

        self.assertIn(f"the message has {limit + 1} bytes, and the limit is {limit}", send(limit + 1).Error)
        self.assertEqual([send(size).Error for size in (MIB, limit, limit)], ["", "", ""])
        receive = pb.ReceiveQueueMessagesRequest(ClientID="c", Channel=name, MaxNumberOfMessages=3, WaitTimeSeconds=1)
        get = pb.QueuesDownstreamRequest(RequestID="g", ClientID="c", RequestTypeData=pb.Get, Channel=name, AutoAck=True)
        responses = [stub.ReceiveQueueMessages(receive) for _ in range(2)] + [Stream(stub.QueuesDownstream).ask(get)]
        self.assertEqual([[len(one.Body) + 2 for one in response.Messages] for response in responses], [[MIB], [limit], [limit]])
        self.assertLessEqual(max(response.ByteSize() for response in responses), 4 * MIB)


class Multicast(Case):
    def drain(self, stub, channel):
        get = pb.QueuesDownstreamRequest(ClientID="c", RequestTypeData=pb.Get, Channel=channel, AutoAck=True)
        stream = Stream(stub.QueuesDownstream)
        messages = stream.ask(get).Messages
        stream.finish()
        return messages

    def tearDown(self):
        """Other tests count the channels of the node."""
        for kind, channel in [("queues", self.name), ("queues", self.name + "2"), ("events_store", self.name)]:
            self.stub().SendRequest(
                pb.Request(
                    RequestTypeData=2,
                    ClientID="c",
                    Channel="kubemq.cluster.internal.requests",
                    Metadata="delete-channel",
                    Tags={"channel_type": kind, "channel": channel},
                    Timeout=10_000,
                )
            )

    def test_every_send_call_copies_to_every_destination(self):
        stub, name = self.stub(), self.name
        events = self.listen(stub.SubscribeToEvents, pb.Subscribe.Events, name)
        stored = self.listen(stub.SubscribeToEvents, pb.Subscribe.EventsStore, name, EventsStoreTypeData=2)
        fields = {"ClientID": "c", "Tags": {"k": "v"}}

        def message(body):
            return pb.QueueMessage(Channel=f"{name};{name}2;events:{name};events_store:{name}", Body=body, **fields)

        queues = f"queues:{name};queues:{name}2"
        self.assertEqual(stub.SendQueueMessage(message(b"1")).Error, "")
        self.assertFalse(stub.SendQueueMessagesBatch(pb.QueueMessagesBatchRequest(Messages=[message(b"2")])).HaveErrors)
        self.assertEqual(Stream(stub.QueuesUpstream).ask(pb.QueuesUpstreamRequest(Messages=[message(b"3")])).Error, "")
        self.assertTrue(stub.SendEvent(pb.Event(Channel=f"{name};events_store:{name};{queues}", Body=b"4", **fields)).Sent)
        event = pb.Event(Channel=f"{name};events:{name};{queues}", Body=b"5", Store=True, **fields)
        self.assertTrue(Stream(stub.SendEventsStream).ask(event).Sent)

        expected = [(body, {"k": "v", "X-KUBEMQ-ROUTED": "true"}) for body in (b"1", b"2", b"3", b"4", b"5")]
        received = [[next(call) for _ in expected] for call in (events, stored)]
        for copies in [*received, self.drain(stub, name), self.drain(stub, name + "2")]:
            self.assertEqual([(one.Body, dict(one.Tags)) for one in copies], expected)

    def test_a_refused_send_makes_no_copy_and_a_failed_copy_is_reported(self):
        stub, name = self.stub(), self.name
        refused = stub.SendQueueMessage(pb.QueueMessage(ClientID="c", Channel=f"{name};a.*", Body=b"x"))
        self.assertIn("Error 120", refused.Error)
        self.assertFalse(stub.SendQueueMessage(pb.QueueMessage(ClientID="c", Channel=name, Body=b"only")).IsError)
        self.assertEqual([one.Body for one in self.drain(stub, name)], [b"only"])
        too_large_for_a_queue = pb.Event(ClientID="c", Channel=f"a;queues:{name}", Body=bytes(4 * MIB - 4096))
        self.assertIn(f"multicast destination `{name}`", Stream(stub.SendEventsStream).ask(too_large_for_a_queue).Error)


class Transactions(Case):
    def fill(self, stub, *bodies):
        for body in bodies:
            self.assertFalse(stub.SendQueueMessage(pb.QueueMessage(ClientID="c", Channel=self.name, Body=body)).IsError)

    def test_only_a_failed_settlement_gets_a_reply(self):
        stub = self.stub()
        self.fill(stub, b"a", b"b", b"c")
        stream = Stream(stub.QueuesDownstream)
        get = pb.QueuesDownstreamRequest(RequestID="g", ClientID="c", RequestTypeData=pb.Get, Channel=self.name)
        got = stream.ask(get)
        self.assertEqual((got.RefRequestId, got.RequestTypeData, list(got.ActiveOffsets)), ("g", pb.Get, []))
        self.assertEqual([one.Attributes.Sequence for one in got.Messages], [1, 2, 3])

        def request(kind, sequences=(), transaction=got.TransactionId, client="c"):
            return pb.QueuesDownstreamRequest(
                ClientID=client, RequestTypeData=kind, RefTransactionId=transaction, SequenceRange=sequences
            )

        for bad, text in [
            (request(pb.AckAll, transaction="nope"), UNKNOWN_TRANSACTION),
            (request(pb.AckAll, client="another"), UNKNOWN_TRANSACTION),
            (request(pb.AckRange), "cannot be empty"),
            (request(pb.AckRange, [1, 9]), "sequence 9"),
            (request(pb.ReQueueAll), "Error 120"),
            (request(0), "request unknown"),
        ]:
            reply = stream.ask(bad)
            self.assertEqual((reply.IsError, reply.RequestTypeData), (True, bad.RequestTypeData))
            self.assertIn(text, reply.Error)
        stream.send(request(pb.AckRange, [2]))
        self.assertEqual(list(stream.ask(request(pb.ActiveOffsets)).ActiveOffsets), [1, 3])
        status = stream.ask(request(pb.TransactionStatus))
        self.assertEqual((status.TransactionComplete, list(status.ActiveOffsets)), (False, []))
        stream.send(request(pb.CloseByClient))
        self.assertTrue(stream.ask(request(pb.TransactionStatus)).TransactionComplete)
        self.assertEqual([(one.Body, one.Attributes.ReceiveCount) for one in stream.ask(get).Messages], [(b"a", 1), (b"c", 1)])
        self.assertEqual(stream.finish(), [])

    def test_a_closed_stream_takes_no_more_messages(self):
        """kubemq-js 3.0.0 closes a stream in this way, and discards later replies."""
        stub = self.stub()
        get = pb.QueuesDownstreamRequest(ClientID="c", RequestTypeData=pb.Get, Channel=self.name, WaitTimeout=10_000)
        for auto_ack in (True, False):
            get.AutoAck = auto_ack
            stream = Stream(stub.QueuesDownstream)
            self.fill(stub, b"a")
            got = stream.ask(get)
            self.assertEqual([one.Body for one in got.Messages], [b"a"])
            if not auto_ack:
                stream.send(pb.QueuesDownstreamRequest(RequestTypeData=pb.AckAll, RefTransactionId=got.TransactionId))
            stream.send(get)
            for transaction in (got.TransactionId, ""):
                stream.send(pb.QueuesDownstreamRequest(RequestTypeData=pb.CloseByClient, RefTransactionId=transaction))
            self.assertEqual(stream.finish(), [])

    def test_a_settlement_needs_no_client_id_on_its_own_stream(self):
        stub = self.stub()
        self.fill(stub, b"a", b"b")
        own, other = Stream(stub.QueuesDownstream), Stream(stub.QueuesDownstream)
        got = own.ask(pb.QueuesDownstreamRequest(ClientID="c", RequestTypeData=pb.Get, Channel=self.name))

        def request(kind):
            return pb.QueuesDownstreamRequest(RequestTypeData=kind, RefTransactionId=got.TransactionId, SequenceRange=[1])

        self.assertEqual(other.ask(request(pb.AckRange)).Error, UNKNOWN_TRANSACTION)
        own.send(request(pb.AckRange))
        self.assertEqual(list(own.ask(request(pb.ActiveOffsets)).ActiveOffsets), [2])
        self.assertIn("Error 101", own.ask(pb.QueuesDownstreamRequest(RequestTypeData=pb.Get, Channel=self.name)).Error)
        self.assertEqual([own.finish(), other.finish()], [[], []])

    def test_the_legacy_stream_holds_a_message_for_its_visibility(self):
        stub = self.stub()
        self.fill(stub, b"a")

        def request(kind, **fields):
            return pb.StreamQueueMessagesRequest(ClientID="c", StreamRequestTypeData=kind, **fields)

        receive = request(pb.ReceiveMessage, Channel=self.name, VisibilitySeconds=1, WaitTimeSeconds=SOON)
        stream = Stream(stub.StreamQueueMessage)
        self.assertIn("Error 124", stream.ask(request(pb.AckMessage, RefSequence=1)).Error)
        self.assertEqual(stream.ask(receive).Message.Body, b"a")
        self.assertIn("Error 129", next(stream.call).Error)
        self.assertEqual(stream.finish(), [])

        receive.VisibilitySeconds = 60
        stream = Stream(stub.StreamQueueMessage)
        self.assertEqual(stream.ask(receive).Message.Attributes.ReceiveCount, 2)
        self.assertIn("Error 128", stream.ask(receive).Error)
        self.assertIn("Error 125", stream.ask(request(pb.AckMessage)).Error)
        self.assertIn("Error 127", stream.ask(request(pb.ModifyVisibility, VisibilitySeconds=-1)).Error)
        modified = pb.QueueMessage(Channel=self.name, Body=b"changed")
        self.assertFalse(stream.ask(request(pb.SendModifiedMessage, ModifiedMessage=modified)).IsError)
        self.assertEqual(list(stream.call), [])
        left = stub.ReceiveQueueMessages(pb.ReceiveQueueMessagesRequest(ClientID="c", Channel=self.name, MaxNumberOfMessages=9))
        self.assertEqual([message.Body for message in left.Messages], [b"changed"])
        receive.WaitTimeSeconds = 1
        self.assertIn("Error 138", Stream(stub.StreamQueueMessage).ask(receive).Error)


class Floods(Case):
    def test_pending_requests_are_limited_and_a_cancelled_one_frees_its_place(self):
        stub = self.stub()
        requests = self.listen(stub.SubscribeToRequests, pb.Subscribe.Commands, self.name)
        request = pb.Request(RequestTypeData=1, ClientID="c", Channel=self.name, Body=b"x", Timeout=60_000)
        waiting = [stub.SendRequest.future(request) for _ in range(8)]
        for _ in waiting:
            next(requests)
        self.fails(EXHAUSTED, "rpc-max-pending", stub.SendRequest, request)
        for call in waiting:
            call.cancel()
        request.Timeout = 1
        until(lambda: stub.SendRequest.future(request).exception().code() == INTERNAL)

    def test_channels_are_limited(self):
        stub, name = self.stub(), self.name

        def manage(action, channel):
            tags = {"channel_type": "commands", "channel": channel}
            internal = "kubemq.cluster.internal.requests"
            return stub.SendRequest(
                pb.Request(RequestTypeData=2, ClientID="c", Channel=internal, Metadata=action, Tags=tags, Timeout=10_000)
            )

        results = {f"{name}.{number}": manage("create-channel", f"{name}.{number}") for number in range(100)}
        created = [channel for channel, result in results.items() if result.Executed]
        self.assertTrue(50 <= len(created) <= 60, len(created))
        self.assertTrue(all("limit of 60 channels" in result.Error for result in results.values() if not result.Executed))
        self.assertTrue(all(manage("delete-channel", channel).Executed for channel in created))

    def test_stalled_subscribers_hold_bounded_memory(self):
        stalled = self.stub(options=[("grpc.http2.bdp_probe", 0), ("grpc.use_local_subchannel_pool", 1)])
        events = self.listen(stalled.SubscribeToEvents, pb.Subscribe.Events, self.name)
        device = self.mqtt(0)
        device.client.manual_ack_set(True)
        device.subscribe(f"store/{self.name}")
        stub, body = self.stub(), os.urandom(MIB // 2)
        stored = self.listen(stalled.SubscribeToEvents, pb.Subscribe.EventsStore, self.name, EventsStoreTypeData=1)
        before = metric("process_resident_memory_bytes")
        for _ in range(400):
            stub.SendEvent(pb.Event(ClientID="c", Channel=self.name, Body=body))
        self.assertLess(metric("process_resident_memory_bytes") - before, 60 * MIB)
        self.assertEqual(next(events).Body, body)

        # A store loses nothing: it waits for its subscribers.
        for _ in range(20):
            stub.SendEvent(pb.Event(ClientID="c", Channel=self.name, Body=body, Store=True))
        self.assertEqual(len(device.inbox.take(2) + device.inbox.rest()), 2)
        self.assertEqual([next(stored).Sequence for _ in range(20)], list(range(1, 21)))
