"""The asynchronous clients of the Python SDK, which spread their calls over several connections."""

import asyncio
import unittest
import uuid

from kit import SOON, address
from kubemq.pubsub.events_store_subscription import EventStoreStartPosition as Start

import kubemq


def ignore(_message):
    pass


class Async(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.name = "c" + uuid.uuid4().hex[:12]

    async def client(self, kind, node):
        return await self.enterAsyncContext(kind(address=address("GRPC", node), client_id=f"async{node}"))

    def consume(self, subscribe, subscription, handle):
        token = kubemq.AsyncCancellationToken()

        async def run():
            async for message in subscribe(subscription, token):
                await handle(message)

        async def stop():
            token.cancel()
            await task

        task = asyncio.create_task(run())
        self.addAsyncCleanup(stop)

    async def test_events_and_a_replay(self):
        sender, receiver = await self.client(kubemq.AsyncPubSubClient, 0), await self.client(kubemq.AsyncPubSubClient, 1)
        live, replayed = asyncio.Queue(), asyncio.Queue()
        subscription = kubemq.EventsSubscription(channel=self.name, on_receive_event_callback=ignore)
        self.consume(receiver.subscribe_to_events, subscription, live.put)
        async with asyncio.timeout(SOON):
            while live.empty():
                await sender.publish_event(kubemq.EventMessage(channel=self.name, body=b"live"))
                await asyncio.sleep(0.02)
            self.assertEqual((await live.get()).body, b"live")
            stored = [kubemq.EventStoreMessage(channel=self.name, body=b"x") for _ in range(200)]
            self.assertTrue(all(result.sent for result in await asyncio.gather(*map(sender.send_event_store, stored))))
            subscription = kubemq.EventsStoreSubscription(
                channel=self.name, events_store_type=Start.StartFromFirst, on_receive_event_callback=ignore
            )
            self.consume(receiver.subscribe_to_events_store, subscription, replayed.put)
            events = [await replayed.get() for _ in stored]
        self.assertEqual([event.sequence for event in events], list(range(1, 201)))
        self.assertCountEqual([event.id for event in events], [message.id for message in stored])

    async def test_a_transaction_is_settled_through_a_second_stream(self):
        sender, receiver = await self.client(kubemq.AsyncQueuesClient, 0), await self.client(kubemq.AsyncQueuesClient, 1)
        for body in (b"a", b"b"):
            self.assertFalse((await sender.send_queue_message(kubemq.QueueMessage(channel=self.name, body=body))).is_error)
        first = await receiver.receive_queue_messages(self.name, 10, SOON)
        await first.messages[0].async_ack()
        second = await receiver.receive_queue_messages(self.name, 10, 0)
        self.assertEqual(([one.body for one in first.messages], second.messages), ([b"a", b"b"], []))
        await first.reject_all()
        third = await receiver.receive_queue_messages(self.name, 10, SOON)
        self.assertEqual([(one.body, one.receive_count) for one in third.messages], [(b"b", 2)])
        await third.ack_all()
        await receiver.close()
        self.assertEqual((await sender.receive_queue_messages(self.name, 10, 1)).messages, [])

    async def test_concurrent_queries_get_their_own_responses(self):
        requester, responder = await self.client(kubemq.AsyncCQClient, 0), await self.client(kubemq.AsyncCQClient, 2)

        async def answer(query):
            await responder.send_response(kubemq.QueryResponse(query_received=query, is_executed=True, body=query.body * 2))

        def ask(body, seconds):
            return requester.send_query(kubemq.QueryMessage(channel=self.name, body=body, timeout_in_seconds=seconds))

        subscription = kubemq.QueriesSubscription(channel=self.name, on_receive_query_callback=ignore)
        self.consume(responder.subscribe_to_queries, subscription, answer)
        async with asyncio.timeout(SOON):
            while isinstance((await asyncio.gather(ask(b"probe", 1), return_exceptions=True))[0], kubemq.KubeMQError):
                pass
        sent = [str(number).encode() for number in range(100)]
        responses = await asyncio.gather(*(ask(body, SOON) for body in sent))
        self.assertEqual([response.body for response in responses], [body * 2 for body in sent])
