"""What an operator does through the REST API, on a node with built-in users and the role `all`."""

import base64
import json
import os
import threading
import urllib.request

import grpc
from kit import SOON, Case, pb, until


def api(method, path, body=None):
    data = None if body is None else json.dumps(body).encode()
    url = os.environ["KUBEMQ_API"] + (path if path.startswith("/") else f"/api/v1/{path}")
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {os.environ['KUBEMQ_API_TOKEN']}"}
    with urllib.request.urlopen(urllib.request.Request(url, data, headers, method=method)) as answer:
        return json.loads(answer.read() or "null")


def add_user(name):
    api("PUT", f"access/users/{name}", {"password": "pw", "roles": ["all"]})
    return {"metadata": [("authorization", "Basic " + base64.b64encode(f"{name}:pw".encode()).decode())], "timeout": SOON}


def payloads(queue):
    found, path = [], f"kubemq/channels/queues/{queue}/messages?limit=2"
    while path:
        page = api("GET", path)
        found += [item["payload"] for item in page["items"]]
        path = page.get("_links", {}).get("next")
    return found


class Operator(Case):
    def test_a_stream_ends_with_its_user(self):
        stub, login = self.stub(), add_user("leaver")
        call = stub.SubscribeToEvents(pb.Subscribe(ClientID="c", Channel="a", SubscribeTypeData=1), **login)
        call.initial_metadata()
        api("DELETE", "access/users/leaver")
        with self.assertRaises(grpc.RpcError) as ended:
            next(call)
        self.assertEqual(ended.exception.code(), grpc.StatusCode.UNAUTHENTICATED)
        self.fails(grpc.StatusCode.UNAUTHENTICATED, "", stub.SendEvent, pb.Event(ClientID="c", Channel="a", Body=b"x"), **login)

    def test_idle_streams_end_with_their_user_and_return_their_messages(self):
        stub, login, other, done = self.stub(), add_user("holder"), add_user("successor"), threading.Event()
        self.addCleanup(done.set)

        def then_idle(request):
            yield request
            done.wait()

        message = pb.QueueMessage(ClientID="c", Channel="held", Body=b"job")
        get = pb.QueuesDownstreamRequest(ClientID="c", Channel="held", RequestTypeData=1, MaxItems=1, WaitTimeout=10_000)
        calls = [
            stub.SendEventsStream(then_idle(pb.Event(ClientID="c", Channel="a", Body=b"x", Store=True)), **login),
            stub.QueuesUpstream(then_idle(pb.QueuesUpstreamRequest(Messages=[message])), **login),
            stub.QueuesDownstream(then_idle(get), **login),
        ]
        self.assertEqual(len([next(call) for call in calls][-1].Messages), 1)
        api("DELETE", "access/users/holder")
        for call in calls:
            with self.assertRaises(grpc.RpcError) as ended:
                next(call)
            self.assertEqual(ended.exception.code(), grpc.StatusCode.UNAUTHENTICATED)
        self.assertEqual(next(stub.QueuesDownstream(iter([get]), **other)).Messages[0].Body, b"job")

    def test_dead_letters_go_back_to_their_queues(self):
        stub, login = self.stub(), add_user("worker")
        policy = pb.QueueMessagePolicy(MaxReceiveCount=1, MaxReceiveQueue="dead")
        stub.SendQueueMessage(pb.QueueMessage(ClientID="c", Channel="dead", Body=b"direct"), **login)
        for queue in ("mail", "bills"):
            for number in range(3):
                message = pb.QueueMessage(ClientID="c", Channel=queue, Body=f"{queue}{number}".encode(), Policy=policy)
                self.assertFalse(stub.SendQueueMessage(message, **login).IsError)
            # The end of the stream returns the messages, which have had their only delivery.
            request = pb.QueuesDownstreamRequest(ClientID="c", Channel=queue, RequestTypeData=1, MaxItems=3, WaitTimeout=1000)
            (received,) = stub.QueuesDownstream(iter([request]), **login)
            self.assertEqual(len(received.Messages), 3)
        until(lambda: len(payloads("dead")) == 7)
        self.assertEqual(api("POST", "kubemq/channels/queues/dead/return"), {"returned": 6})
        for queue in ("mail", "bills"):
            until(lambda queue=queue: payloads(queue) == [f"{queue}{number}" for number in range(3)])
        self.assertEqual(payloads("dead"), ["direct"])
        self.assertEqual(api("POST", "kubemq/channels/queues/dead/return?to=mail"), {"returned": 1})
        until(lambda: payloads("mail")[3:] == ["direct"])

    def test_a_dead_letter_goes_back_from_behind_many_messages_that_stay(self):
        stub, login = self.stub(), add_user("sender")
        # The node's receives have at most 3 messages, so these need 1,100 receives.
        staying = [pb.QueueMessage(ClientID="c", Channel="mixed", Body=b"direct")] * 100
        for _ in range(33):
            self.assertFalse(stub.SendQueueMessagesBatch(pb.QueueMessagesBatchRequest(Messages=staying), **login).HaveErrors)
        policy = pb.QueueMessagePolicy(MaxReceiveCount=1, MaxReceiveQueue="mixed")
        stub.SendQueueMessage(pb.QueueMessage(ClientID="c", Channel="orders", Body=b"order", Policy=policy), **login)
        request = pb.QueuesDownstreamRequest(ClientID="c", Channel="orders", RequestTypeData=1, MaxItems=1, WaitTimeout=1000)
        (received,) = stub.QueuesDownstream(iter([request]), **login)
        self.assertEqual(len(received.Messages), 1)
        until(lambda: api("GET", "kubemq/channels/queues/mixed")["channel"]["waiting"] == 3301)
        self.assertEqual(api("POST", "kubemq/channels/queues/mixed/return"), {"returned": 1})
        until(lambda: payloads("orders") == ["order"])
