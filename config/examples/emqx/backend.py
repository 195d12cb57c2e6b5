"""Answers EMQX's requests about logins and topics. Usage: BACKEND_TOKEN=... python3 backend.py [PORT]"""

import hmac
import json
import os
import sys
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

BODY_BYTES_MAX = 1024 * 1024


@dataclass(frozen=True)
class User:
    password: str
    # The topics of each action must begin like this. The broker sends them without the team's prefix.
    topics: dict[str, str]


DEVICE_TOPICS = {"publish": "readings/", "subscribe": "commands/"}
USERS = {
    "sensor@red": User("red-password", DEVICE_TOPICS),
    "sensor@blue": User("blue-password", DEVICE_TOPICS),
    "platform": User("platform-password", {"publish": "ff/v1/", "subscribe": "ff/v1/"}),
}


def is_same(secret: str, given: str) -> bool:
    return hmac.compare_digest(secret.encode(), given.encode())


def log_in(request: dict[str, str]) -> dict[str, object]:
    name = request.get("username") or ""
    user, team = USERS.get(name), name.partition("@")[2]
    if user is None or not is_same(user.password, request.get("password") or ""):
        return {"result": "deny"}
    # A team's user has one connection, whose client id is the user name.
    if team and request.get("clientId") != name:
        return {"result": "deny"}
    return {"result": "allow", "is_superuser": False, "client_attrs": {"team": f"ff/v1/{team}/c/" if team else ""}}


def authorize(request: dict[str, str]) -> dict[str, object]:
    user = USERS.get(request["username"])
    is_allowed = user is not None and request["topic"].startswith(user.topics[request["action"]])
    return {"result": "allow" if is_allowed else "deny"}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        route = {"/auth": log_in, "/acls": authorize}.get(self.path)
        length = int(self.headers.get("content-length", "0"))
        if not is_same(os.environ["BACKEND_TOKEN"], self.headers.get("x-internal-token", "")):
            self.send_error(401)
        elif route is None:
            self.send_error(404)
        elif not 0 < length <= BODY_BYTES_MAX:
            self.send_error(400)
        else:
            body = json.dumps(route(json.loads(self.rfile.read(length)))).encode()
            self.send_response(200)
            self.send_header("content-type", "application/json")
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)


if __name__ == "__main__":
    if not os.environ.get("BACKEND_TOKEN"):
        sys.exit("set BACKEND_TOKEN to the secret that the broker sends")
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1]) if len(sys.argv) > 1 else 3000), Handler).serve_forever()
