"""paho on one node meets the SDK on another, for every pattern and in both directions."""

import paho.mqtt.client as paho
from kit import Case, Inbox, pb, until
from kubemq.pubsub.events_store_subscription import EventStoreStartPosition as Start

import kubemq

TAGS = [("k", "v")]


class BothSides(Case):
    def test_events(self):
        sdk, device, old = self.sdk(kubemq.PubSubClient, 1), self.mqtt(0), self.mqtt(2, protocol=paho.MQTTv311)
        inbox = self.subscribe_events(sdk, f"{self.name}.up")
        self.assertEqual(device.publish(f"events/{self.name}/up", "up", UserProperty=TAGS), 0)
        event = inbox.next()
        self.assertEqual((event.channel, event.body, event.tags, event.metadata), (f"{self.name}.up", b"up", {"k": "v"}, ""))
        self.assertTrue(event.id)
        for client in (device, old):
            self.assertEqual(client.subscribe(f"events/{self.name}/+"), 1)
        sdk.send_event(kubemq.EventMessage(channel=f"{self.name}.down", body=b"down", metadata="m", tags={"k": "v", "bad": "\0"}))
        message = device.inbox.next()
        self.assertEqual((message.topic, message.payload, message.qos), (f"events/{self.name}/down", b"down", 1))
        self.assertEqual(message.properties.json(), {"UserProperty": TAGS})
        self.assertEqual(old.inbox.next().payload, b"down")

    def test_store(self):
        sdk, device, inbox = self.sdk(kubemq.PubSubClient, 1), self.mqtt(0), Inbox()
        self.assertEqual(device.publish(f"store/{self.name}/log", "before", UserProperty=TAGS), 0)
        self.assertEqual(device.subscribe(f"store/{self.name}/log"), 1)
        sdk.send_event_store(kubemq.EventStoreMessage(channel=f"{self.name}.log", body=b"after"))
        self.assertEqual(device.inbox.next().payload, b"after")
        subscription = kubemq.EventsStoreSubscription(
            channel=f"{self.name}.log", events_store_type=Start.StartFromFirst, on_receive_event_callback=inbox.put
        )
        sdk.subscribe_to_events_store(subscription, self.token())
        first, second = inbox.take(2)
        self.assertEqual((first.sequence, first.body, first.tags, second.sequence), (1, b"before", {"k": "v"}, 2))

    def test_queues_are_one_pool(self):
        sdk, devices = self.sdk(kubemq.QueuesClient, 1), [self.mqtt(0), self.mqtt(2)]
        self.assertEqual(devices[0].publish(f"queues/{self.name}/jobs", "up", UserProperty=TAGS), 0)
        (job,) = sdk.receive_queue_messages(f"{self.name}.jobs", 10, 10, auto_ack=True).messages
        self.assertEqual((job.body, job.tags, job.from_client_id), (b"up", {"k": "v"}, devices[0].id))
        for group, device in enumerate(devices):
            self.assertEqual(device.subscribe(f"$share/g{group}/queues/{self.name}/jobs", qos=2), 1)
        sent = [str(number).encode() for number in range(60)]
        for body in sent:
            sdk.send_queue_message(kubemq.QueueMessage(channel=f"{self.name}.jobs", body=body))
        until(lambda: sum(device.inbox.qsize() for device in devices) >= len(sent))
        shares = [[message.payload for message in device.inbox.rest()] for device in devices]
        self.assertCountEqual(shares[0] + shares[1], sent)
        self.assertTrue(all(shares))

    def ask(self, device, topic, body, **more):
        reply_to = f"$reply/{device.id}/in"
        self.assertEqual(device.subscribe(reply_to), 1)
        self.assertEqual(device.publish(topic, body, ResponseTopic=reply_to, CorrelationData=b"\1\2", **more), 0)
        reply = device.inbox.next()
        self.assertEqual((reply.topic, reply.qos, reply.properties.CorrelationData), (reply_to, 1, b"\1\2"))
        return reply.payload, getattr(reply.properties, "UserProperty", [])

    def test_commands(self):
        commands, device = self.respond_to_commands(self.sdk(kubemq.CQClient, 1), f"{self.name}.do"), self.mqtt(0)
        self.assertEqual(
            self.ask(device, f"commands/{self.name}/do", "go", UserProperty=TAGS), (b"", [("kubemq-executed", "true")])
        )
        command = commands.next()
        self.assertEqual((command.body, command.tags, command.from_client_id), (b"go", {"k": "v"}, device.id))
        failed = [("kubemq-executed", "false"), ("kubemq-error", "it failed")]
        self.assertEqual(self.ask(device, f"commands/{self.name}/do", "fail"), (b"", failed))

    def test_queries(self):
        def answer(query):
            if query.body == b"fail":
                return {"is_executed": False, "error": "line 1\nline 2"}
            return {"body": b"42", "metadata": "m", "tags": {"k": "v"}}

        self.respond_to_queries(self.sdk(kubemq.CQClient, 2), self.name, answer)
        device = self.mqtt(0)
        self.assertEqual(self.ask(device, f"queries/{self.name}", "?"), (b"42", [("kubemq-metadata", "m"), *TAGS]))
        failed = [("kubemq-executed", "false"), ("kubemq-error", "line 1 line 2")]
        self.assertEqual(self.ask(device, f"queries/{self.name}", "fail"), (b"", failed))

    def test_the_puback_comes_before_the_response_and_expiry_shortens_the_timeout(self):
        stub, device = self.stub(1), self.mqtt(0)
        requests = self.listen(stub.SubscribeToRequests, pb.Subscribe.Queries, self.name)
        reply_to = f"$reply/{device.id}/in"
        for expiry, timeout in [({}, 30_000), ({"MessageExpiryInterval": 5}, 5_000)]:
            self.assertEqual(device.publish(f"queries/{self.name}", "?", ResponseTopic=reply_to, **expiry), 0)
            self.assertEqual(next(requests).Timeout, timeout)
