"""Stores and queues where they depend on replication, on the disk or on limits."""

import collections
import os

from kit import SOON, Case, Inbox, pb, until
from kubemq.pubsub.events_store_subscription import EventStoreStartPosition

import kubemq

STORE, FROM_NEW, FROM_FIRST = 2, 1, 2


class Channels(Case):
    def send(self, node, body, **policy):
        message = pb.QueueMessage(ClientID="c", Channel=self.name, Body=body, Tags={"k": "v"}, Policy=policy)
        return self.stub(node).SendQueueMessage(message, timeout=SOON)

    def append(self, stub, body):
        return stub.SendEvent(pb.Event(ClientID="c", Channel=self.name, Body=body, Store=True), timeout=SOON)

    def replay(self, node=0, start=FROM_FIRST, **more):
        return self.listen(self.stub(node).SubscribeToEvents, STORE, self.name, EventsStoreTypeData=start, **more)


class Cluster(Channels):
    def test_receivers_on_all_nodes_get_their_share_of_a_trickle(self):
        inbox, publisher = Inbox(), self.mqtt(0)
        for node in range(3):
            consumer = self.mqtt(node)
            consumer.client.on_message = lambda _client, _data, message, node=node: inbox.put((node, int(message.payload)))
            self.assertEqual(consumer.subscribe(f"$share/g{node}/queues/{self.name}"), 1)
        served = collections.Counter()
        for number in range(60):
            self.assertEqual(publisher.publish(f"queues/{self.name}", str(number)), 0)
            node, received = inbox.next()
            self.assertEqual(received, number)
            served[node] += 1
        self.assertEqual(len(served), 3, served)

    def test_a_group_shares_a_store_across_nodes(self):
        inbox, stub = Inbox(), self.stub()
        for node in range(3):
            subscription = kubemq.EventsStoreSubscription(
                channel=self.name,
                group="g",
                events_store_type=EventStoreStartPosition.StartFromFirst,
                on_receive_event_callback=lambda event, node=node: inbox.put((event.sequence, node)),
            )
            self.sdk(kubemq.PubSubClient, node).subscribe_to_events_store(subscription, self.token())
        received = []

        def all_have_a_share():
            self.append(stub, b"x")
            received.append(inbox.next())
            return len(received) >= 30 and len({node for _, node in received}) == 3

        until(all_have_a_share)
        self.assertEqual([sequence for sequence, _ in received + inbox.rest()], list(range(1, len(received) + 1)))

    def test_any_node_sees_what_another_has_acknowledged(self):
        stubs = [self.stub(node) for node in range(3)]
        for number in range(9):
            self.append(stubs[number % 3], b"old")
            call = self.replay(number + 1, FROM_NEW)
            self.append(stubs[number % 3], b"new")
            self.assertEqual(next(call).Body, b"new")
            self.send(number, b"x")
            request = pb.AckAllQueueMessagesRequest(ClientID="c", Channel=self.name)
            self.assertEqual(stubs[(number + 1) % 3].AckAllQueueMessages(request, timeout=SOON).AffectedMessages, 1)

    def test_dead_letters_reach_queues_in_every_shard_once(self):
        targets = [f"{self.name}.dead{number}" for number in range(12)]
        for target in targets:
            self.assertFalse(self.send(0, target.encode(), MaxReceiveCount=1, MaxReceiveQueue=target).IsError)
        client = self.sdk(kubemq.QueuesClient, 1)
        poll = client.receive_queue_messages(self.name, 100, 5)
        self.assertEqual(len(poll.messages), len(targets))
        poll.reject_all()
        for target in targets:
            (letter,) = client.receive_queue_messages(target, 10, SOON, auto_ack=True).messages
            self.assertEqual((letter.body.decode(), letter.re_route_from_queue, letter.receive_count), (target, self.name, 1))
        self.assertEqual({channel.incoming.messages for channel in client.list_queues_channels(f"{self.name}.dead")}, {1})

    def test_expired_and_discarded_messages_are_reported_once(self):
        watcher = self.mqtt(2, "PLAIN")
        for namespace in ("$expired", "$dropped"):
            watcher.subscribe(f"{namespace}/queues/{self.name}")
        self.send(0, b"poison", MaxReceiveCount=1)
        self.sdk(kubemq.QueuesClient, 1).receive_queue_messages(self.name, 1, 5).reject_all()
        dropped = watcher.inbox.next()
        self.send(0, b"old", ExpirationSeconds=1)
        expired = watcher.inbox.next()
        self.assertEqual((dropped.topic, dropped.payload), (f"$dropped/queues/{self.name}", b"poison"))
        self.assertEqual((expired.topic, expired.payload), (f"$expired/queues/{self.name}", b"old"))
        expected = {"k": "v", "hmq-drop-origin": "consumer", "troupemq-drop-cause": "max-receive-count"}
        self.assertLessEqual(expected.items(), dict(dropped.properties.UserProperty).items())
        self.assertEqual(dict(expired.properties.UserProperty)["hmq-exp-consumer"], f"queues/{self.name}")
        self.assertEqual(watcher.inbox.rest(), [])

    def test_large_messages_keep_their_place_and_move_whole(self):
        bodies = [os.urandom(3_000_000), b"small", os.urandom(1_500_000), b"last"]
        events = [pb.Event(ClientID="c", Channel=self.name, Body=body, Store=True) for body in bodies]
        self.assertEqual([result.Sent for result in self.stub(0).SendEventsStream(iter(events), timeout=SOON)], [True] * 4)
        call = self.replay(1)
        self.assertTrue([next(call).Body for _ in bodies] == bodies)
        self.send(2, bodies[0])
        client = self.sdk(kubemq.QueuesClient, 0)
        client.receive_queue_messages(self.name, 1, SOON).re_queue_all(f"{self.name}.next")
        self.assertTrue(client.receive_queue_messages(f"{self.name}.next", 1, SOON, auto_ack=True).messages[0].body == bodies[0])

    def test_subscriptions_outlive_the_deletion_of_their_channel(self):
        stub, calls = self.stub(), [self.replay(1), self.replay(2, Group="g")]
        for body in (b"before", b"after"):
            self.append(stub, body)
            self.assertEqual([(event.Sequence, event.Body) for event in map(next, calls)], [(1, body)] * 2)
            self.assertTrue(self.sdk(kubemq.PubSubClient, 0).delete_events_store_channel(self.name))


class Limits(Channels):
    def first_sequence(self):
        return next(self.replay()).Sequence

    def test_a_store_is_cut_by_count_bytes_and_age(self):
        stub, client = self.stub(), self.sdk(kubemq.PubSubClient, 0)
        for _ in range(8):
            self.append(stub, b"x")
        self.assertEqual(self.first_sequence(), 4)
        for _ in range(3):
            self.append(stub, bytes(30_000))
        self.assertEqual(self.first_sequence(), 10)
        self.name += ".idle"
        self.append(stub, b"old")
        # A queue message with a longer delay than the retention serves as the clock.
        self.send(0, b"x", DelaySeconds=4)
        self.assertTrue(self.sdk(kubemq.QueuesClient, 0).receive_queue_messages(self.name, 1, SOON, auto_ack=True).messages)
        self.append(stub, b"new")
        self.assertEqual(self.first_sequence(), 2)
        self.assertEqual(client.list_events_store_channels(self.name)[0].incoming.messages, 2)

    def test_a_full_queue_refuses_until_it_is_drained(self):
        self.assertEqual([self.send(0, b"x").IsError for _ in range(10)], [False] * 10)
        self.assertIn("the queue is full", self.send(0, b"x").Error)
        self.assertEqual(self.mqtt(0).publish(f"queues/{self.name}", "x"), 0x97)
        self.assertEqual(self.sdk(kubemq.QueuesClient, 0).ack_all_queue_messages(self.name, 1), 10)
        self.assertFalse(self.send(0, b"x").IsError)

    def test_the_limit_on_all_stored_messages_includes_channels(self):
        self.assertEqual([self.send(0, bytes(900_000)).IsError for _ in range(4)], [False] * 4)
        self.assertIn("the limit on all stored messages", self.send(0, bytes(900_000)).Error)
        self.assertTrue(self.sdk(kubemq.QueuesClient, 0).delete_queues_channel(self.name))
        until(lambda: not self.send(0, bytes(900_000)).IsError)
