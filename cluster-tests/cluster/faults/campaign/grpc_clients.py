"""The gRPC clients of the fault campaign. Prints each step as a line of JSON, which `kubemq.rs` records.

The argument is the time between two messages of a sender, in seconds. The senders stop at the end of
the input, and the line `finished` follows their last message. The receivers run until they are killed.

The clients use the SDK's stub, because the SDK's own clients have one address and a long back-off.
"""

import itertools
import json
import os
import sys
import threading
import time
import traceback

import grpc
from kit import Stream, address, kubemqStub, pb

PACE = float(sys.argv[1])
NODES = 3
STORE, QUEUE = "log", "jobs"
TIMEOUT = 4
# A channel to a node that was down connects at once, and a silent node is left after a few seconds.
OPTIONS = [
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),
    ("grpc.min_reconnect_backoff_ms", TIMEOUT * 1000),
    ("grpc.keepalive_time_ms", 1000),
    ("grpc.keepalive_timeout_ms", TIMEOUT * 1000),
    ("grpc.http2.ping_timeout_ms", TIMEOUT * 1000),
    ("grpc.http2.max_pings_without_data", 0),
]
# A member of the group alternates between quick events and one long job, in seconds. So most faults
# find events that the broker has sent and the member has not handled.
QUICK, LONG_JOB = 0.5, 1.5

output = threading.Lock()
stopped = threading.Event()


def write(line):
    with output:
        print(line, flush=True)


class Client(threading.Thread):
    """Calls `work` with a new connection after each failure. It tries the nodes in turn, from `home`."""

    def __init__(self, name, home):
        super().__init__(name=name, daemon=True)
        self.home = home

    def record(self, what, **fields):
        write(json.dumps({"client": self.name, "what": what, **fields}))

    def is_done(self):
        return False

    def run(self):
        for node in itertools.count(self.home):
            if self.is_done():
                return
            try:
                with grpc.insecure_channel(address("GRPC", node), options=OPTIONS) as channel:
                    self.work(kubemqStub(channel))
            except (grpc.RpcError, StopIteration) as error:
                cause = f"{error.code()} {error.details()}" if isinstance(error, grpc.Call) else "end of stream"
                self.record("failed", error=f"node{node % NODES + 1}: {cause}")
            time.sleep(0.1)


class Sender(Client):
    """Sends each message once, whatever the result."""

    def __init__(self, name, home, topic, send):
        super().__init__(name, home)
        self.topic, self.send, self.numbers = topic, send, itertools.count()

    def is_done(self):
        return stopped.is_set()

    def work(self, stub):
        while not stopped.wait(PACE):
            payload = f"{self.name}/{next(self.numbers)}"
            self.record("produced", topic=self.topic, payload=payload)
            if not self.send(stub, self.name, payload.encode()):
                return
            self.record("confirmed", payload=payload)


def send_event(stub, client, body):
    return stub.SendEvent(pb.Event(ClientID=client, Channel=STORE, Body=body, Store=True), timeout=TIMEOUT).Sent


def send_job(stub, client, body):
    return not stub.SendQueueMessage(pb.QueueMessage(ClientID=client, Channel=QUEUE, Body=body), timeout=TIMEOUT).IsError


class Subscriber(Client):
    """Subscribes again as the SDK does: after the last sequence that it has handled."""

    def __init__(self, name, home, group=""):
        super().__init__(name, home)
        self.group, self.last = group, 0

    def work(self, stub):
        request = pb.Subscribe(
            SubscribeTypeData=pb.Subscribe.EventsStore,
            ClientID=self.name,
            Channel=STORE,
            Group=self.group,
            EventsStoreTypeData=pb.Subscribe.StartAtSequence if self.last else pb.Subscribe.StartFromFirst,
            EventsStoreTypeValue=self.last + 1 if self.last else 0,
        )
        long_job_at = time.monotonic() + QUICK
        for event in stub.SubscribeToEvents(request):
            self.last = event.Sequence
            self.record("consumed", payload=event.Body.decode(), sequence=str(event.Sequence))
            if self.group and time.monotonic() > long_job_at:
                stopped.wait(LONG_JOB)
                long_job_at = time.monotonic() + QUICK


class Worker(Client):
    """Handles a batch, and then acknowledges it."""

    def work(self, stub):
        def request(kind, **fields):
            return pb.QueuesDownstreamRequest(RequestID=str(next(numbers)), ClientID=self.name, RequestTypeData=kind, **fields)

        numbers = itertools.count()
        stream = Stream(lambda requests, timeout: stub.QueuesDownstream(requests))
        try:
            while not (reply := stream.ask(request(pb.Get, Channel=QUEUE, MaxItems=5, WaitTimeout=1000))).IsError:
                for message in reply.Messages:
                    time.sleep(PACE / 3)
                    self.record("consumed", payload=message.Body.decode(), sequence=str(message.Attributes.Sequence))
                if reply.Messages:
                    stream.send(request(pb.AckAll, RefTransactionId=reply.TransactionId))
            self.record("failed", error=reply.Error)
        finally:
            stream.send(None)


def crash(failure):
    """Ends the script, and with it the campaign, if a client has a bug."""
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def main():
    threading.excepthook = crash
    senders = [Sender("store-sender", 0, f"store/{STORE}", send_event), Sender("job-sender", 1, f"queues/{QUEUE}", send_job)]
    receivers = [Subscriber("store-follower", 2)]
    for node in range(NODES):
        receivers += [Subscriber(f"store-member-{node + 1}", node, "group"), Worker(f"job-worker-{node + 1}", node)]
    for client in receivers + senders:
        client.start()
    sys.stdin.read()
    stopped.set()
    for sender in senders:
        sender.join()
    write("finished")
    threading.Event().wait()


main()
