"""Nobody who really receives or publishes is missing from an answer, whatever the protocol and the auth backend."""

import csv
import importlib
import io
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from brokers.access.history import record_access_changes
from brokers.access.state import fetch_records
from brokers.core import by_broker
from dashboard.accounts.models import Role
from tests.brokers.polling.conftest import read, tick
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.own_broker import run_own_broker
from tests.support.servers.network_servers import slapd
from tests.support.waiting import wait_until
from tests.support.warren.pages import Page, signed_in

__all__ = ["read", "tick"]
pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
PROTOCOLS = ("amqp091", "amqp10", "mqtt-qos0", "mqtt-qos1", "stomp", "stream")
KEY = rsa.generate_private_key(65537, 2048)
VHOST, PASSWORD = "shop", "first"


@pytest.fixture
def secured(ports, tmp_path):
    """A node with the internal, OAuth 2 and LDAP backends."""
    (tmp_path / "key.pem").write_bytes(KEY.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo))
    with slapd(tmp_path, {f"ldap-{one}": PASSWORD for one in PROTOCOLS}) as ldap:
        config = f"""
mqtt.listeners.tcp.1 = 127.0.0.1:{ports["mqtt"]}
stomp.listeners.tcp.1 = 127.0.0.1:{ports["stomp"]}
auth_backends.1 = internal
auth_backends.2 = rabbit_auth_backend_oauth2
auth_backends.3 = ldap
auth_oauth2.resource_server_id = rabbitmq
auth_oauth2.signing_keys.test = {tmp_path}/key.pem
auth_ldap.servers.1 = 127.0.0.1
auth_ldap.port = {ldap.port}
auth_ldap.user_dn_pattern = cn=${{username}},o=shop
"""
        plugins = ["rabbitmq_mqtt", "rabbitmq_stomp", "rabbitmq_auth_backend_oauth2", "rabbitmq_auth_backend_ldap"]
        with run_own_broker("4.3", tmp_path / "node", config=config, plugins=plugins) as broker:
            broker.add_vhost(VHOST)
            yield broker


def create_token(user):
    scope = "rabbitmq.configure:*/* rabbitmq.write:*/*/* rabbitmq.read:*/*/*"
    claims = {"sub": user, "aud": "rabbitmq", "scope": scope, "exp": int(time.time()) + 3600}
    return jwt.encode(claims, KEY, "RS256", {"kid": "test"})


@pytest.fixture
def running(secured, clients, ports):
    """A client for each protocol and backend. An internal user may use only what its client needs."""
    traffic = importlib.import_module("tests.apps.protocols.traffic")
    ports = ports | {"stream": urlsplit(str(secured.nodes[0]["stream"])).port}
    started = []
    with secured.connect(VHOST) as connection:
        channel = connection.channel()
        channel.queue_declare("up", durable=True, arguments={"x-queue-type": "stream"})
        channel.queue_bind("up", "amq.topic", "up")
        for protocol in PROTOCOLS:
            port = ports.get(protocol.partition("-")[0], urlsplit(secured.amqp).port)
            for backend in ("internal", "oauth", "ldap"):
                user = f"{backend}-{protocol}"
                client = traffic.Client(
                    protocol, user, create_token(user) if backend == "oauth" else PASSWORD, VHOST, port
                )
                started.append(client)
                if "mqtt" not in protocol:
                    kind = "stream" if protocol == "stream" else "classic"
                    channel.queue_declare(client.queue, durable=True, arguments={"x-queue-type": kind})
                    channel.queue_bind(client.queue, "amq.topic", "down")
                if backend == "internal":
                    secured.api("PUT", f"users/{user}", {"password": PASSWORD, "tags": ""})
                    permit(
                        secured, user, "^up$|^to-internal-stream$" if protocol == "stream" else f"{user}|^amq.topic$"
                    )
    yield started
    for client in started:
        client.stopped.set()


def permit(broker, user, pattern):
    broker.api("PUT", f"permissions/{VHOST}/{user}", dict.fromkeys(("configure", "write", "read"), pattern))


def observe(broker, running):
    """Return the users that receive messages, and the users whose messages arrive, over five seconds."""
    before, publishers = {one.user: one.received for one in running}, set()
    with broker.connect(VHOST) as connection:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=10_000)
        channel.basic_consume("up", lambda *delivery: publishers.add(delivery[-1].decode()))
        for _ in range(5):
            channel.basic_publish("amq.topic", "down", b"secret")
            connection.sleep(1)
    return {one.user for one in running if one.received > before[one.user]}, publishers


class Auditor:
    def __init__(self, broker, tick):
        self.row, self._tick = register_test_broker(broker), tick
        root = make_user("root", Role.ADMINISTRATOR)
        self.browser, self.api, self.access = signed_in(root), make_api_client(root), f"/brokers/{self.row.pk}/access"
        self.record_history()

    def record_history(self):
        record_access_changes(self.row, fetch_records(self.row))

    def refresh(self):
        self._tick(self.row)
        by_broker.clear_broker_caches()

    def read_csv(self, path):
        text = self.browser.get(f"{self.access}/{path}&format=csv").getvalue().decode("utf-8-sig")
        return {row["user"]: row for row in csv.DictReader(io.StringIO(text))}

    def list_allowed(self, query):
        answer = self.api.get(f"{self.access}/who?vhost={VHOST}&{query}")
        assert not answer["complete"]
        return {one["name"] for one in answer["allowed"]}

    def assert_lists(self, running, receivers, publishers):
        self.refresh()
        for client in running:
            if client.user in receivers:
                assert client.user in self.list_allowed(f"operation=basic.consume&queue={client.queue}")
                assert (
                    self.read_csv(f"object?vhost={VHOST}&queue={client.queue}")[client.user]["read_and_purge"] != "no"
                )
            if client.user in publishers:
                target = "queue=up" if client.protocol == "stream" else "exchange=amq.topic"
                assert self.read_csv(f"object?vhost={VHOST}&{target}")[client.user]["publish"] != "no"
        assert self.list_allowed("operation=basic.publish&exchange=amq.topic") >= publishers - {"internal-stream"}
        assert self.list_allowed("operation=basic.publish&exchange=&routing_key=up") >= publishers & {"internal-stream"}
        assert self.read_csv(f"vhost?name={VHOST}").keys() >= receivers | publishers
        page = Page.open(self.browser, f"{self.access}/vhost", name=VHOST).text
        assert [user for user in receivers | publishers if user not in page] == []


def test_answers_list_every_active_client_before_and_after_a_revocation(secured, running, tick, read, transactional_db):
    auditor, users = Auditor(secured, tick), {one.user for one in running}
    with ThreadPoolExecutor(len(running)) as pool:
        try:
            runs = {one.user: pool.submit(one.run) for one in running}

            def list_errors():
                return {user: run.exception() for user, run in runs.items() if run.done()}

            wait_until(lambda: observe(secured, running) == (users, users), 90, "all clients work", list_errors)
            # Connections and consumers appear with the next statistics.
            observe(secured, running)
            auditor.assert_lists(running, users, users)
            outsider = auditor.read_csv(f"object?vhost={VHOST}&queue=to-ldap-stomp")["oauth-amqp10"]
            assert {outsider[name] for name in ("read_and_purge", "publish", "declare_and_delete")} == {"open"}

            for protocol in PROTOCOLS:
                permit(secured, f"internal-{protocol}", "^$")
            receivers, publishers = observe(secured, running)
            assert receivers == publishers == users, "RabbitMQ doesn't recheck a busy client."
            auditor.assert_lists(running, receivers, publishers)
            auditor.record_history()
            auditor.assert_lists(running, receivers, publishers)
            # Only the definitions show which backends are enabled.
            read(auditor.row)
            auditor.assert_lists(running, receivers, publishers)
            assert "OAuth 2 or LDAP" in auditor.read_csv(f"vhost?name={VHOST}")[""]["note"]
            revoked = auditor.read_csv(f"vhost?name={VHOST}")["internal-stomp"]
            assert (revoked["read"], "is still consuming" in revoked["note"]) == ("^$", True)
            findings = auditor.api.get(f"{auditor.access}/findings?kind=revoked_access")["items"]
            assert {one["user"] for one in findings} == {user for user in receivers if user.startswith("internal")}

            review = auditor.api.call("POST", f"{auditor.access}/reviews", {"name": "Q4", "vhost": VHOST}).json()
            for path in ("", "/report", "/report?format=json", "/report?format=csv&table=permissions"):
                text = auditor.browser.get(f"{auditor.access}/reviews/{review['id']}{path}").getvalue().decode()
                assert [user for user in users if user not in text] == [], path
        finally:
            for client in running:
                client.stopped.set()
