"""Runs operations on a real broker as many users, to get the expected results for `decide`."""

import random
from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any

import pika
import requests
from pika.exceptions import AMQPError, ChannelClosedByBroker, ConnectionClosedByBroker, ProbableAccessDeniedError

from brokers.rabbitmq.permissions.question import Question, parse_access_question
from tests.support.waiting import scale_timeout

EXPRESSIONS = (
    *("", ".*", "^.*$", "orders", "^orders$", "^orders.*", "^app-.*$", "logs*", "^a|b$", "^(orders|mails)$", "amq"),
    *(r"^amq\.default$", "^shop-", "dlx", "^$", "eu", r"^\w+$", "^(?!app-)", "(?i)ORDERS", "^x", r"\.topic"),
)
KEYS = ("eu.created", "us.created", "eu", "", "orders")
QUEUES = ("orders", "old-orders", "app-1", "mails", "b")
EXCHANGES = {"shop-x": "direct", "shop-topic": "topic", "orders": "fanout", "dlx": "direct"}
NAMES = (*QUEUES, "app-new", "amq.mine")
# The configure, write and read patterns, and the topic pattern.
_FIXED_PERMISSIONS = (
    (("", "", ""), None),
    ((".*", "", ""), None),
    (("", ".*", ""), None),
    (("", "", ".*"), None),
    ((".*", ".*", ".*"), "^{username}$"),
)


class PermissionOracle:
    """One vhost with queues and exchanges, and users with random permissions in it."""

    def __init__(self, management: str, amqp: str, vhost: str, auth: tuple[str, str], seed: int) -> None:
        self.management, self.vhost, self.chance = management, vhost, random.Random(seed)
        self.session = requests.Session()
        self.session.auth = auth
        self.amqp = pika.URLParameters(amqp)
        self.amqp.virtual_host = vhost
        self.users: list[str] = []
        self._connections: dict[str, pika.BlockingConnection] = {}

    def put(self, path: str, body: Mapping[str, Any]) -> None:
        self.session.put(f"{self.management}/api/{path}", json=body, timeout=scale_timeout(60)).raise_for_status()

    def fill(self, users: int) -> None:
        """Declare the queues and exchanges, and create users with fixed and then with random permissions."""
        vhost, pick = self.vhost, self.chance.choice
        for name in QUEUES:
            self._reset("queue", name)
        for name in EXCHANGES:
            self._reset("exchange", name)
        rows = [
            *_FIXED_PERMISSIONS,
            *((self.chance.choices(EXPRESSIONS, k=3), pick(EXPRESSIONS) if n % 2 else None) for n in range(users)),
        ]
        for number, (patterns, topic) in enumerate(rows):
            # The dot shows whether the broker escapes {username}.
            name = f"{vhost}.{number}"
            self.put(f"users/{name}", {"password": "pw", "tags": ""})
            self.put(f"permissions/{vhost}/{name}", dict(zip(("configure", "write", "read"), patterns, strict=True)))
            if topic is not None:
                row = {"exchange": "shop-topic", "write": topic, "read": pick((topic, pick(EXPRESSIONS)))}
                self.put(f"topic-permissions/{vhost}/{name}", row)
            self.users.append(name)

    def generate_edge_cases(self) -> Iterator[Question]:
        """Yield the checks that depend on the version or that are too rare to come up by chance."""
        reply_address = self._fetch_reply_address(self.users[len(_FIXED_PERMISSIONS) - 1])
        for user in self.users[: len(_FIXED_PERMISSIONS)]:
            ask = partial(Question, user, self.vhost)
            for name in ("orders", "missing", "amq.mine"):
                yield ask("queue.declare", queue=name, passive=True)
                yield ask("queue.delete", queue=name)
            for name in ("orders", "missing", "", "amq.default", "amq.topic", "amq.mine"):
                yield ask("exchange.declare", exchange=name, passive=True)
                yield ask("exchange.declare", exchange=name)
                yield ask("exchange.delete", exchange=name)
            for name in ("orders", "missing"):
                yield ask("queue.declare", queue=name, arguments={"x-dead-letter-exchange": "dlx"})
                yield ask("exchange.declare", exchange=name, arguments={"alternate-exchange": "dlx"})
            for passive in (False, True):
                yield ask("queue.declare", queue="amq.rabbitmq.reply-to", passive=passive)
                yield ask("queue.declare", queue=reply_address, passive=passive)
            for key in (user, user.replace(".", "x"), "eu"):
                yield ask("basic.publish", exchange="shop-topic", routing_key=key)
                for header in ("CC", "BCC"):
                    yield ask("basic.publish", exchange="shop-topic", routing_key=user, headers={header: [key]})
            yield ask("basic.publish", exchange="amq.rabbitmq.trace")

    def _fetch_reply_address(self, user: str) -> str:
        """Return a real Direct Reply-To address. Declaring a malformed one closes the connection."""
        channel = self.channel(user)
        channel.confirm_delivery()
        channel.basic_consume("amq.rabbitmq.reply-to", lambda *_: None, auto_ack=True)
        channel.basic_publish("", "mails", b"", pika.BasicProperties(reply_to="amq.rabbitmq.reply-to"))
        return channel.basic_get("mails", auto_ack=True)[1].reply_to

    def generate_questions(self, count: int) -> Iterator[Question]:
        """Yield random permission checks."""
        pick = self.chance.choice
        for _ in range(count):
            operation = pick(_OPERATIONS)
            exchange = pick((*EXCHANGES, "", "amq.topic", "amq.direct"))
            if operation == "exchange.delete" and exchange == "shop-topic":
                exchange = "shop-missing"  # RabbitMQ 4.3 would delete the topic permissions too.
            fields = {
                "queue": pick(NAMES),
                "exchange": exchange,
                "source": exchange,
                "destination": pick((*EXCHANGES, "amq.fanout")),
                "routing_key": pick(KEYS),
            }
            kind, _, verb = operation.partition(".")
            if verb == "declare":
                fields["passive"] = pick((True, False))
                if pick((True, False)):
                    argument = "x-dead-letter-exchange" if kind == "queue" else "alternate-exchange"
                    fields["arguments"] = {argument: pick((*EXCHANGES, ""))}
                    fields[kind] = f"new-{pick(NAMES)}"
            yield parse_access_question(
                {"user": pick(self.users), "vhost": self.vhost, "operation": operation, **fields}
            )

    def allows(self, question: Question) -> bool:
        """Run the operation and return whether it was permitted. Errors other than 403 count as permitted."""
        try:
            channel = self.channel(question.user)
            _ACTS[question.operation](channel, question)
        except ChannelClosedByBroker as error:
            return error.reply_code != 403
        except ProbableAccessDeniedError, ConnectionClosedByBroker, AMQPError:
            self._connections.pop(question.user, None)
            raise
        if channel.is_open:
            channel.close()
        kind, _, verb = question.operation.partition(".")
        if verb in {"declare", "delete"} and not question.passive:
            self._reset(kind, getattr(question, kind))
        return True

    def _reset(self, kind: str, name: str) -> None:
        """Declare a queue or exchange if it belongs in the vhost, and delete it otherwise."""
        path = f"{kind}s/{self.vhost}/{name}"
        if kind == "queue" and name in QUEUES:
            self.put(path, {"durable": True, "arguments": {}})
        elif kind == "exchange" and name in EXCHANGES:
            self.put(path, {"type": EXCHANGES[name], "durable": True})
        elif name and not name.startswith("amq."):
            self.session.delete(f"{self.management}/api/{path}", timeout=scale_timeout(60))

    def channel(self, user: str) -> Any:
        """Open a channel as a user."""
        return self._connection(user).channel()

    def end(self) -> None:
        """Delete the users."""
        for connection in self._connections.values():
            connection.close()
        for name in self.users:
            self.session.delete(f"{self.management}/api/users/{name}", timeout=scale_timeout(60))

    def _connection(self, user: str) -> pika.BlockingConnection:
        held = self._connections.get(user)
        if held is None or not held.is_open:
            self.amqp.credentials = pika.PlainCredentials(user, "pw")
            held = self._connections[user] = pika.BlockingConnection(self.amqp)
        return held


def _publish(channel: Any, question: Question) -> None:
    channel.confirm_delivery()
    channel.basic_publish(
        question.exchange, question.routing_key, b"", pika.BasicProperties(headers=question.headers or None)
    )


def _consume(channel: Any, question: Question) -> None:
    channel.basic_consume(question.queue, lambda *_: None, auto_ack=question.queue.startswith("amq.rabbitmq."))


_ACTS = {
    "queue.declare": lambda c, q: c.queue_declare(q.queue, q.passive, durable=True, arguments=q.arguments or None),
    "queue.delete": lambda c, q: c.queue_delete(q.queue),
    "exchange.declare": lambda c, q: c.exchange_declare(
        q.exchange, EXCHANGES.get(q.exchange, "direct"), q.passive, durable=True, arguments=q.arguments or None
    ),
    "exchange.delete": lambda c, q: c.exchange_delete(q.exchange),
    "queue.bind": lambda c, q: c.queue_bind(q.queue, q.exchange, q.routing_key),
    "queue.unbind": lambda c, q: c.queue_unbind(q.queue, q.exchange, q.routing_key),
    "queue.purge": lambda c, q: c.queue_purge(q.queue),
    "exchange.bind": lambda c, q: c.exchange_bind(q.destination, q.source, q.routing_key),
    "exchange.unbind": lambda c, q: c.exchange_unbind(q.destination, q.source, q.routing_key),
    "basic.publish": _publish,
    "basic.get": lambda c, q: c.basic_get(q.queue),
    "basic.consume": _consume,
}
_OPERATIONS = tuple(_ACTS)
