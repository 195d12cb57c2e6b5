"""A cluster in which one node runs the release before, and the same cluster after its upgrade."""

import grpc
from kit import Case, pb, until

REFUSED = grpc.StatusCode.FAILED_PRECONDITION
MESSAGE = pb.QueueMessage(ClientID="c", Channel="jobs", Body=b"x")


class Mixed(Case):
    def test_everything_but_events_over_mqtt_is_refused(self):
        stub = self.stub()
        self.assertIn("upgraded", stub.SendQueueMessage(MESSAGE).Error)
        self.fails(REFUSED, "upgraded", stub.SendEvent, pb.Event(ClientID="c", Channel="a", Body=b"x", Store=True))
        self.fails(REFUSED, "upgraded", stub.SubscribeToEvents, pb.Subscribe(ClientID="c", Channel="a", SubscribeTypeData=1))
        request = pb.Request(ClientID="c", Channel="a", Body=b"x", RequestTypeData=1, Timeout=1000)
        self.fails(REFUSED, "upgraded", stub.SendRequest, request)
        device, other = self.mqtt(0), self.mqtt(1)
        self.assertEqual([device.publish(topic, "x") for topic in ("queues/a", "store/a")], [0x80, 0x80])
        self.assertEqual([other.subscribe(name) for name in ("store/a", "$share/g/queues/a", "a.b")], [0x80, 0x80, 1])
        self.assertEqual((device.publish("events/a/b", "x"), other.inbox.next().topic), (0, "a.b"))


class Upgraded(Case):
    def test_a_queue_works(self):
        stub, device = self.stub(), self.mqtt(2)
        # The cluster version rises up to a minute after the last node was upgraded.
        until(lambda: not stub.SendQueueMessage(MESSAGE).IsError, within=120)
        until(lambda: device.subscribe("$share/g/queues/jobs") == 1)
        self.assertEqual(device.inbox.next().payload, b"x")
