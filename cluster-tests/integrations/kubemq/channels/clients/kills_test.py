"""Sends and receives on every node while `../kills.rs` kills them, then checks the guarantees.

KubeMQ does not answer an acknowledgement, so the SDK's client cannot tell whether one was committed.
The receivers therefore use the SDK's stub, and ask for the transaction's status on the same stream.
"""

import collections
import itertools
import json
import logging
import os
import pathlib
import random
import threading
import time

import grpc
from kit import SOON, Case, Stream, address, kubemqStub, pb, until

import kubemq

FOLDER = pathlib.Path(os.environ["KILLS_FOLDER"])
NODES = range(3)
JOBS, DEAD, LOG = "jobs", "jobs.dead", "log"
STORE, FROM_FIRST, AT_SEQUENCE = 2, 2, 4
FAILURES = (grpc.RpcError, kubemq.KubeMQError, StopIteration)
# A channel to a node that was down reconnects at once.
OPTIONS = [("grpc.use_local_subchannel_pool", 1)]

logging.disable(logging.CRITICAL)


class Kills(Case):
    def setUp(self):
        self.numbers, self.lock = itertools.count(), threading.Lock()
        self.sending, self.running, self.violations = True, True, []
        self.progress = {kind: [0] * len(NODES) for kind in ("sent", "received", "stored")}
        self.sent, self.acknowledging, self.acknowledged = set(), set(), set()
        self.deliveries, self.holders = collections.Counter(), {}
        self.stored, self.seen = set(), [[] for _ in NODES]

    def repeat(self, work, node, *arguments):
        """Runs `work` with a new connection after each failure."""

        def run():
            while self.running:
                try:
                    with grpc.insecure_channel(address("GRPC", node), options=OPTIONS) as channel:
                        work(kubemqStub(channel), node, *arguments)
                except FAILURES:
                    pass
                time.sleep(0.1)

        thread = threading.Thread(target=run, daemon=True)
        thread.start()

    def send(self, stub, node):
        stub.Ping(pb.Empty(), timeout=SOON)
        with kubemq.QueuesClient(address=address("GRPC", node), client_id=f"sender{node}") as client:
            while self.sending:
                body = b"%d" % next(self.numbers)
                policy = random.choice([{}, {}, {"delay_in_seconds": 1}, {"max_receive_count": 1, "max_receive_queue": DEAD}])
                if not client.send_queue_message_simple(kubemq.QueueMessage(channel=JOBS, body=body, **policy)).is_error:
                    self.sent.add(body)
                    self.progress["sent"][node] += 1
                time.sleep(0.02)

    def store(self, stub, node):
        while self.sending:
            body = b"%d" % next(self.numbers)
            if stub.SendEvent(pb.Event(ClientID="c", Channel=LOG, Body=body, Store=True, Tags={"n": body}), timeout=SOON).Sent:
                self.stored.add(body)
                self.progress["stored"][node] += 1
            time.sleep(0.02)

    def follow(self, stub, node):
        """Resumes after the last sequence, as the SDKs do."""
        seen = self.seen[node]
        start = {"EventsStoreTypeData": AT_SEQUENCE, "EventsStoreTypeValue": seen[-1].Sequence + 1 if seen else 1}
        for event in stub.SubscribeToEvents(pb.Subscribe(SubscribeTypeData=STORE, ClientID="c", Channel=LOG, **start)):
            seen.append(event)

    def receive(self, stub, node, channel):
        stream = Stream(lambda requests, timeout: stub.QueuesDownstream(requests))
        try:
            while self.running and self.take_turn(stream, node, channel):
                pass
        finally:
            stream.send(None)

    def take_turn(self, stream, node, channel):
        """Receives and settles one batch. After an error, the stream must end to give the batch back."""

        def request(kind, **fields):
            return pb.QueuesDownstreamRequest(RequestID=str(next(self.numbers)), ClientID="c", RequestTypeData=kind, **fields)

        reply = stream.ask(request(pb.Get, Channel=channel, MaxItems=5, WaitTimeout=500))
        if not reply.Messages:
            return not reply.IsError
        bodies, transaction = {message.Body for message in reply.Messages}, reply.TransactionId
        with self.lock:
            self.violations += [f"{body} came after its acknowledgement" for body in bodies & self.acknowledged]
            self.deliveries.update(bodies)
            self.holders.update(dict.fromkeys(bodies, transaction))
        time.sleep(random.uniform(0, 0.05))
        settlement = pb.NAckAll if self.sending and random.random() < 0.15 else pb.AckAll
        with self.lock:
            taken = [body for body in bodies if self.holders[body] != transaction]
            if settlement == pb.AckAll:
                self.acknowledging |= bodies
        stream.send(request(settlement, RefTransactionId=transaction))
        replies = [stream.ask(request(pb.TransactionStatus, RefTransactionId=transaction))]
        if replies[0].RequestTypeData != pb.TransactionStatus:
            replies.append(next(stream.call))
        if any(one.IsError for one in replies) or not replies[0].TransactionComplete:
            return False
        with self.lock:
            # The settlement succeeded, so this receiver held the messages all the time.
            self.violations += [f"{body} was held by two live receivers" for body in taken]
            if settlement == pb.AckAll:
                self.violations += [f"{body} was acknowledged twice" for body in bodies & self.acknowledged]
                self.acknowledged |= bodies
                self.progress["received"][node] += len(bodies)
        return True

    def test_guarantees(self):
        for node in NODES:
            for work, *arguments in [(self.send,), (self.store,), (self.follow,), (self.receive, JOBS), (self.receive, DEAD)]:
                self.repeat(work, node, *arguments)
        while not (FOLDER / "stop").exists():
            (FOLDER / "next").write_text(json.dumps(list(itertools.chain(*self.progress.values()))))
            (FOLDER / "next").rename(FOLDER / "progress")
            time.sleep(0.05)
        self.sending = False

        # The last event follows everything that is still on its way.
        stub = self.stub()
        until(lambda: not self.sent - self.acknowledging, 60)
        self.assertTrue(stub.SendEvent(pb.Event(ClientID="c", Channel=LOG, Body=b"end", Store=True), timeout=SOON).Sent)
        until(lambda: all(any(event.Body == b"end" for event in seen[-10:]) for seen in self.seen))
        self.running = False
        self.assertEqual(self.violations, [])

        def facts(events):
            before_end = itertools.takewhile(lambda event: event.Body != b"end", events)
            return [(event.Sequence, event.Body, event.EventID, dict(event.Tags), event.Timestamp) for event in before_end]

        live = facts(self.seen[0])
        bodies = [body for _, body, *_ in live]
        self.assertEqual([sequence for sequence, *_ in live], list(range(1, len(live) + 1)))
        self.assertEqual(len(set(bodies)), len(bodies))
        self.assertLessEqual(self.stored, {event.Body for event in self.seen[0]})
        for node in NODES:
            self.assertEqual(facts(self.seen[node]), live)
            replay = self.listen(self.stub(node).SubscribeToEvents, STORE, LOG, EventsStoreTypeData=FROM_FIRST)
            self.assertEqual(facts(replay), live)
        again = sum(count > 1 for count in self.deliveries.values())
        self.assertGreater(len(self.acknowledged), len(self.sent) * 0.9)
        print(f"{len(self.sent)} queue messages, {again} delivered again; {len(live)} events")
