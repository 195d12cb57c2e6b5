"""The console and built-in users, turned on as the guide says while clients are connected."""

import json
import secrets
from http.client import HTTPConnection

from guide import follow
from kube import PATIENCE, attempt
from release import Json, ReleaseTest
from traffic import traffic

PODS = ("pod/troupemq-0", "pod/troupemq-1", "pod/troupemq-2")


class Access(ReleaseTest):
    def request(self, target: str, path: str, cookie: str = "", body: Json | None = None) -> tuple[int, str, str]:
        """Sends a request as a browser would. Returns the status, the body and the new cookie."""
        with self.release.forwarded(target, 8888) as port:
            connection = HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
            self.addCleanup(connection.close)
            headers = {"Cookie": cookie, "Content-Type": "application/json", "Origin": f"http://127.0.0.1:{port}"}
            connection.request("POST" if body else "GET", path, body and json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read().decode(), response.getheader("Set-Cookie", "").partition(";")[0]

    def test_one_login_opens_the_console_on_every_pod(self) -> None:
        self.release.install()
        forward = f"kubectl -n {self.release.namespace} port-forward service/troupemq-api 8888"
        password = follow(self.release, "Open the console", 0, replace={forward: ""}).splitlines()[-1]
        status, page, _ = self.request("service/troupemq-api", "/console/")
        self.assertEqual(status, 200)
        self.assertIn("<script", page)
        status, _, cookie = self.request("service/troupemq-api", "/api/v1/auth/login", body={"username": "admin", "password": password})
        self.assertEqual(status, 200)
        for pod in PODS:
            self.assertEqual([self.request(pod, "/api/v1/mqtt/clients", sent)[0] for sent in ("", cookie)], [401, 200], pod)
        self.assertIn("troupemq-2", follow(self.release, "Open the console", 1, replace={"troupemq top": "troupemq top --once"}))

    def test_built_in_users_lock_nobody_out_and_a_new_device_reaches_every_pod(self) -> None:
        self.release.install()
        password = secrets.token_hex(16)
        with traffic(self.release):
            follow(self.release, "Add a device", 0, replace={"$(openssl rand -hex 16)": password})
            # The traffic's user becomes a built-in user.
            follow(self.release, "Add a device", 2)
        for pod in PODS:
            with self.release.forwarded(pod, 1883) as port:
                printed = follow(self.release, "Add a device", 1, replace={"11883": str(port), '"$PASSWORD"': password})
                self.assertEqual(printed, "")
                wrong = attempt("mosquitto_pub", "-h", "127.0.0.1", "-p", str(port), "-u", "car-7", "-P", "wrong", "-t", "a", "-n")
                self.assertRegex(wrong.stderr, "not authorised|bad user name")
