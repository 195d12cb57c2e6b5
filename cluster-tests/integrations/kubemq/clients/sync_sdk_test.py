"""The synchronous clients of the Python SDK. Senders and receivers use different nodes."""

import datetime
import hashlib
import time

import grpc
from kit import Case, Inbox, until
from kubemq.pubsub.events_store_subscription import EventStoreStartPosition as Start

import kubemq
from kubemq import CQClient, EventMessage, EventStoreMessage, PubSubClient, QueryMessage, QueueMessage, QueuesClient


def bodies(messages):
    return [message.body.decode() for message in messages]


class Events(Case):
    def test_an_event_keeps_its_fields_and_wildcards_need_a_token(self):
        sender, receiver = self.sdk(PubSubClient, 0), self.sdk(PubSubClient, 1)
        self.assertEqual(sender.ping().version, "2.6.0")
        deep = self.subscribe_events(receiver, f"{self.name}.>", probe=f"{self.name}.p")
        flat = self.subscribe_events(receiver, f"{self.name}.*", probe=f"{self.name}.p")
        fields = {"id": "e1", "metadata": "two\nlines", "body": b"\0\xff", "tags": {"k": "v", "kubemq-metadata": "mine"}}
        sender.send_event(EventMessage(channel=self.name, body=b"parent"))
        sender.send_event(EventMessage(channel=f"{self.name}.a/b.c++", **fields))
        sender.publish_event(EventMessage(channel=f"{self.name}.a", body=b"streamed"))
        event = deep.next()
        self.assertEqual(event.channel, f"{self.name}.a/b.c++")
        self.assertEqual({name: getattr(event, name) for name in fields}, fields)
        self.assertEqual(bodies([deep.next(), flat.next()]), ["streamed"] * 2)

    def test_a_group_gets_each_event_once(self):
        members = [self.subscribe_events(self.sdk(PubSubClient, node), self.name, group="a/b") for node in (1, 2)]
        everything = self.subscribe_events(self.sdk(PubSubClient, 2), self.name)
        sender, sent = self.sdk(PubSubClient, 0), [str(number) for number in range(100)]
        for body in sent:
            sender.publish_event(EventMessage(channel=self.name, body=body.encode()))
        self.assertEqual(bodies(everything.take(100)), sent)
        until(lambda: sum(member.qsize() for member in members) >= 100)
        shares = [bodies(member.rest()) for member in members]
        self.assertCountEqual(shares[0] + shares[1], sent)
        self.assertTrue(all(shares))


class Store(Case):
    def test_each_start_position(self):
        sender, receiver = self.sdk(PubSubClient, 0), self.sdk(PubSubClient, 1)

        def store(body):
            self.assertTrue(sender.send_event_store(EventStoreMessage(channel=self.name, body=body)).sent)

        def subscribe(start, **value):
            inbox = Inbox()
            subscription = kubemq.EventsStoreSubscription(
                channel=self.name, events_store_type=start, on_receive_event_callback=inbox.put, **value
            )
            receiver.subscribe_to_events_store(subscription, self.token())
            return inbox

        store(b"a")
        # The SDK sends a start time in whole seconds.
        second = int(time.time()) + 1
        until(lambda: time.time() > second + 0.1)
        store(b"b")
        store(b"c")
        for start, value, expected in [
            (Start.StartFromFirst, {}, [1, 2, 3]),
            (Start.StartFromLast, {}, [3]),
            (Start.StartAtSequence, {"events_store_sequence_value": 2}, [2, 3]),
            (Start.StartAtTime, {"events_store_start_time": datetime.datetime.fromtimestamp(second, datetime.UTC)}, [2, 3]),
            (Start.StartAtTimeDelta, {"events_store_time_delta_seconds": 600}, [1, 2, 3]),
        ]:
            events = subscribe(start, **value).take(len(expected))
            self.assertEqual([(event.sequence, event.body.decode()) for event in events], [(n, "abc"[n - 1]) for n in expected])
        new = subscribe(Start.StartFromNew)
        until(lambda: store(b"new") or not new.empty())
        self.assertEqual(new.next().body, b"new")


class Queues(Case):
    def setUp(self):
        super().setUp()
        self.sender, self.receiver = self.sdk(QueuesClient, 0), self.sdk(QueuesClient, 1)

    def send(self, body, **policy):
        result = self.sender.send_queue_message(QueueMessage(channel=self.name, body=body.encode(), **policy))
        self.assertFalse(result.is_error, result.error)

    def poll(self, channel=None, count=10):
        def received():
            response = self.receiver.receive_queue_messages(channel or self.name, count, 5)
            self.assertFalse(response.is_error, response.error)
            return response if response.messages else None

        return until(received)

    def test_ack_reject_and_requeue_by_message(self):
        batch = self.sender.send_queue_messages_batch([QueueMessage(channel=self.name, body=b) for b in (b"a", b"b", b"c")])
        self.assertFalse(batch.have_errors)
        a, b, c = self.poll().messages
        self.assertEqual((a.sequence, a.receive_count, a.md5_of_body), (1, 1, hashlib.md5(b"a").hexdigest()))
        a.ack()
        b.nack()
        c.re_queue(self.name + ".other")
        again = self.poll()
        self.assertEqual([(one.body, one.sequence, one.receive_count) for one in again.messages], [(b"b", 4, 2)])
        again.ack_all()
        (moved,) = self.poll(self.name + ".other").messages
        self.assertEqual((moved.body, moved.is_re_routed, moved.re_route_from_queue), (b"c", True, self.name))
        self.assertEqual(self.receiver.receive_queue_messages(self.name, 10, 0).messages, [])

    def test_delay_expiration_and_dead_letter(self):
        expired = self.mqtt(2, "PLAIN")
        expired.subscribe(f"$expired/queues/{self.name}")
        self.send("late", delay_in_seconds=1, max_receive_count=1, max_receive_queue=self.name + ".dead")
        self.send("expires", expiration_in_seconds=1)
        self.assertEqual(expired.inbox.next().payload, b"expires")
        late = self.poll()
        self.assertEqual(bodies(late.messages), ["late"])
        late.reject_all()
        self.assertEqual(bodies(self.poll(self.name + ".dead").messages), ["late"])

    def test_peek_pull_and_purge(self):
        for body in "abc":
            self.assertFalse(self.sender.send_queue_message_simple(QueueMessage(channel=self.name, body=body.encode())).is_error)
        self.assertEqual(bodies(self.receiver.peek_queue_messages(self.name, 2, 5).messages), ["a", "b"])
        self.assertEqual(bodies(self.receiver.pull(self.name, 1, 5).messages), ["a"])
        self.assertEqual(self.receiver.ack_all_queue_messages(self.name), 2)

    def test_a_closed_client_gives_its_messages_back(self):
        self.send("held")
        self.poll()
        self.receiver.close()
        self.receiver = self.sdk(QueuesClient, 2)
        self.assertEqual([(one.body, one.receive_count) for one in self.poll().messages], [(b"held", 2)])


class Requests(Case):
    def test_commands_are_executed_or_fail_and_have_their_own_namespace(self):
        commands = self.respond_to_commands(self.sdk(CQClient, 1), self.name)
        client = self.sdk(CQClient, 0)
        done = client.send_command(kubemq.CommandMessage(channel=self.name, id="r1", body=b"go", timeout_in_seconds=10))
        self.assertEqual((done.is_executed, done.request_id, done.body, commands.next().body), (True, "r1", b"", b"go"))
        failed = client.send_command(kubemq.CommandMessage(channel=self.name, body=b"fail", timeout_in_seconds=10))
        self.assertEqual((failed.is_executed, failed.error), (False, "it failed"))
        query = QueryMessage(channel=self.name, body=b"?", timeout_in_seconds=1)
        self.fails(grpc.StatusCode.INTERNAL, "Error 301: timeout for request message", client.send_query, query)

    def test_a_cached_response_is_served_by_every_node(self):
        queries = self.respond_to_queries(self.sdk(CQClient, 1), self.name, lambda query: {"body": query.body, "metadata": "m"})

        def ask(node, body, key):
            message = QueryMessage(channel=self.name, body=body, timeout_in_seconds=10, cache_key=key, cache_ttl_in_seconds=60)
            response = self.sdk(CQClient, node).send_query(message)
            self.assertEqual((response.request_id, response.metadata), (message.id, "m"))
            return response.body, response.cache_hit

        self.assertEqual([ask(0, b"1", "k"), ask(2, b"2", "k"), ask(0, b"3", "j")], [(b"1", False), (b"1", True), (b"3", False)])
        self.assertEqual(bodies(queries.rest()), ["1", "3"])


class Management(Case):
    def test_channels_of_each_type_are_created_listed_and_deleted(self):
        for kind, types in [
            (PubSubClient, ["events", "events_store"]),
            (QueuesClient, ["queues"]),
            (CQClient, ["commands", "queries"]),
        ]:
            one, other = self.sdk(kind, 0), self.sdk(kind, 1)
            for name in types:
                listed = getattr(other, f"list_{name}_channels")
                self.assertEqual(listed(self.name), [])
                self.assertTrue(getattr(one, f"create_{name}_channel")(self.name))
                self.assertEqual([(channel.name, channel.type) for channel in listed(self.name)], [(self.name, name)])
                self.assertTrue(getattr(one, f"delete_{name}_channel")(self.name))
                self.assertEqual(listed(self.name), [])
                with self.assertRaisesRegex(Exception, "channel not found"):
                    getattr(one, f"delete_{name}_channel")(self.name)

    def test_a_list_has_the_traffic(self):
        self.sdk(QueuesClient, 0).send_queue_message(QueueMessage(channel=self.name, body=b"12345"))
        (channel,) = self.sdk(QueuesClient, 1).list_queues_channels(self.name)
        self.assertEqual((channel.is_active, channel.incoming.messages, channel.incoming.waiting), (True, 1, 1))
        self.sdk(PubSubClient, 0).send_event(EventMessage(channel=self.name, body=b"12345"))
        other = self.sdk(PubSubClient, 1)
        (channel,) = until(lambda: other.list_events_channels(self.name))
        self.assertEqual((channel.incoming.messages, channel.incoming.volume), (1, 5))
