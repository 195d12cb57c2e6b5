"""Groups on a store, whose members lose the events in their buffers. `../groups.rs` kills the node."""

import contextlib
import logging
import os
import pathlib
import socket
import threading

import grpc
from kit import SOON, Case, Inbox, Stream, address, pb, until
from kubemq.pubsub.events_store_subscription import EventStoreStartPosition

import kubemq

STORE, FROM_NEW, FROM_FIRST = 2, 1, 2
# A member's callback blocks at this event, while later ones wait in its buffers.
STALLS_AT = 3
RECOVERS_WITHIN = 90

logging.disable(logging.CRITICAL)


def in_background(work, *arguments):
    threading.Thread(target=work, args=arguments, daemon=True).start()


class Balancer:
    """Passes each connection to the first node that accepts it."""

    def __init__(self, nodes):
        self.nodes, self.sockets = nodes, []
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        in_background(self.accept)

    def accept(self):
        while True:
            client, _ = self.listener.accept()
            for node in self.nodes:
                with contextlib.suppress(OSError):
                    server = socket.create_connection(address("GRPC", node).split(":"))
                    self.sockets.append(client)
                    in_background(self.copy, client, server)
                    in_background(self.copy, server, client)
                    break

    def copy(self, source, target):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    def break_connections(self):
        for client in list(self.sockets):
            with contextlib.suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)


class Groups(Case):
    def append(self, count, node=0):
        stream = Stream(self.stub(node).SendEventsStream)
        for _ in range(count):
            stream.send(pb.Event(ClientID="c", Channel=self.name, Body=b"x", Store=True))
        self.assertEqual([result.Sent for result in stream.finish()], [True] * count)

    def join(self, group, node=0, start=FROM_FIRST, client_id="member"):
        """A member that reads nothing by itself."""
        request = pb.Subscribe(
            SubscribeTypeData=STORE, ClientID=client_id, Channel=self.name, Group=group, EventsStoreTypeData=start
        )
        call = self.stub(node).SubscribeToEvents(request)
        self.addCleanup(call.cancel)
        call.initial_metadata()
        return call

    def read(self, call, seen):
        def run():
            with contextlib.suppress(grpc.RpcError):
                for event in call:
                    seen.append(event.Sequence)

        in_background(run)
        return seen

    def stalled_sdk(self, group, where, seen):
        """An SDK that subscribes again by itself. Returns the event that lets its callback go on."""
        stalled, go_on = Inbox(), threading.Event()
        self.addCleanup(go_on.set)

        def on_event(event):
            seen.append(event.sequence)
            if event.sequence == STALLS_AT:
                stalled.put(event)
                go_on.wait()

        client = kubemq.PubSubClient(address=where, client_id=f"sdk-{group}")
        self.addCleanup(client.close)
        subscription = kubemq.EventsStoreSubscription(
            channel=self.name,
            group=group,
            events_store_type=EventStoreStartPosition.StartFromFirst,
            on_receive_event_callback=on_event,
        )
        client.subscribe_to_events_store(subscription, self.token())
        stalled.next()
        return go_on

    def assert_all_arrive(self, seen, count, what=None):
        def missing():
            return sorted(set(range(1, count + 1)) - set(seen))

        with contextlib.suppress(AssertionError):
            until(lambda: not missing(), RECOVERS_WITHIN)
        self.assertEqual(missing(), [], what)


class Kill(Groups):
    def test_no_event_is_lost_with_a_node(self):
        self.append(200)
        seen = {"resumes": [], "saw-nothing": [], "never-returns": []}
        go_on = self.stalled_sdk("resumes", Balancer(range(3)).address, seen["resumes"])
        self.join("saw-nothing")
        seen["never-returns"].append(next(self.join("never-returns")).Sequence)
        for group, sequences in seen.items():
            self.read(self.join(group, 1, client_id="other"), sequences)

        folder = pathlib.Path(os.environ["GROUPS_FOLDER"])
        (folder / "kill").touch()
        until((folder / "killed").exists)
        go_on.set()
        self.read(self.join("saw-nothing", 2, FROM_NEW), seen["saw-nothing"])
        for group, sequences in seen.items():
            self.assert_all_arrive(sequences, 200, group)


class OneNode(Groups):
    def test_a_member_resumes_without_a_gap_or_a_duplicate(self):
        self.append(50)
        seen, balancer = [], Balancer([0])
        go_on = self.stalled_sdk("g", balancer.address, seen)
        balancer.break_connections()
        go_on.set()
        self.assert_all_arrive(seen, 50)
        self.assertEqual(seen, list(range(1, 51)))

    def test_a_group_that_restarts_misses_nothing(self):
        first = self.join("g", start=FROM_NEW)
        self.append(3)
        seen = [next(first).Sequence]
        first.cancel()
        self.append(3)
        self.read(self.join("g", start=FROM_NEW), seen)
        self.append(1)
        self.assert_all_arrive(seen, 7)

    def test_members_that_start_together_share_a_backlog(self):
        self.append(1000)
        shares = [self.read(self.join("g", client_id=f"member{number}"), []) for number in range(3)]
        until(lambda: sum(map(len, shares)) >= 1000, 3 * SOON)
        self.assertEqual(sorted(sequence for share in shares for sequence in share), list(range(1, 1001)))
        self.assertTrue(all(shares), list(map(len, shares)))
