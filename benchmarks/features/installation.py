"""Fills a broker and a Warren. Names, counts and messages come from a seed."""

import json
import random
import string
from typing import Any, Final

import pika

from benchmarks.features.console import Console
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until

VHOST: Final = "shop"
DEAD: Final = "orders.dlq"
_KINDS: Final = ("Timeout", "NotFound", "Conflict", "Rejected", "Invalid", "Expired", "Locked", "Missing", "Overflow")
_MEASURES: Final = ("ready", "unacked", "publish_rate", "consumers")
_SOURCES: Final = 10


class Installation:
    """At 100 `percent`, it has 3,000 queues, 300 users, 100 alert rules and 50,000 dead letters of 0.2 to 20 kB."""

    def __init__(self, seed: int, percent: int) -> None:
        self._seed = seed
        rng = random.Random(seed)
        self._words = ["".join(rng.choices(string.ascii_lowercase, k=rng.randint(4, 9))) for _ in range(40)]
        prefix = ".".join(rng.sample(self._words, rng.randint(2, 8)))
        tenants = max(1, rng.randint(20, 60) * percent // 100)
        self.vhosts = [VHOST, *(f"{'-'.join(rng.sample(self._words, 4))}-{number}" for number in range(tenants))]
        # A third of the queues are in the first vhost.
        self.queues = [f"app.{prefix}.consumer-{number:02}" for number in range(max(_SOURCES, 10 * percent))]
        self._tenant_queues = self.queues[: 20 * percent // tenants]
        self.users = [f"svc-{number:03}" for number in range(max(10, 3 * percent))]
        self.dead_letters = 500 * percent
        self._groups = max(10, rng.randint(150, 250) * percent // 100)
        self._rules = max(4, percent)

    def create_objects(self, broker: TestBroker) -> None:
        for vhost in self.vhosts:
            broker.add_vhost(vhost)
        owned = [self._list_objects(vhost) for vhost in self.vhosts]
        definitions = {kind: [one for objects in owned for one in objects[kind]] for kind in owned[0]}
        definitions["users"] = [{"name": name, "password_hash": "", "tags": []} for name in self.users]
        definitions["permissions"] = self._list_permissions()
        broker.api("POST", "definitions", definitions)

    def fill_dead_letter_queue(self, broker: TestBroker, count: int) -> None:
        rng = random.Random(self._seed)
        with pika.BlockingConnection(pika.URLParameters(f"{broker.amqp.rpartition('/')[0]}/{VHOST}")) as connection:
            channel = connection.channel()
            for queue in (DEAD, *self.queues[:_SOURCES]):
                channel.queue_purge(queue)
            for number in range(count):
                key = f"order.{number % self._groups % _SOURCES}.created"
                channel.basic_publish("events", key, self._build_body(number, rng), self._build_properties(number))

            def is_full() -> bool:
                return channel.queue_declare(DEAD, passive=True).method.message_count == count

            wait_until(is_full, 300, "all messages are dead-lettered")

    def configure(self, console: Console) -> None:
        console.call("POST", "/masking-rules/recommended")
        for number in range(self._rules):
            rule = {"name": f"rule {number}", "measure": _MEASURES[number % 4], "above": 1000 + number, "for": "1m"}
            in_vhost = {"vhost": self.vhosts[number % len(self.vhosts)]}
            scope = in_vhost if number % 2 else {"include": [f"*consumer-{number % 7}*"]}
            console.call("POST", "/alerts/rules", rule | scope | {"window": "0s" if number % 3 else "5m"})

    def _list_objects(self, vhost: str) -> dict[str, list[dict[str, Any]]]:
        plain = {"vhost": vhost, "durable": True, "auto_delete": False, "arguments": {}}
        binding = {"vhost": vhost, "destination_type": "queue", "arguments": {}}
        queues = self.queues if vhost == VHOST else self._tenant_queues
        routes = [("events", queue, f"order.{number}.#") for number, queue in enumerate(queues)]
        policy = {"name": "dlx", "pattern": "^app[.]", "definition": {"dead-letter-exchange": "dlx"}}
        return {
            "policies": [policy | {"vhost": vhost, "apply-to": "queues"}],
            "exchanges": [plain | {"name": "events", "type": "topic"}, plain | {"name": "dlx", "type": "fanout"}],
            "queues": [plain | {"name": name} for name in (*queues, DEAD)],
            "bindings": [
                binding | {"source": source, "destination": queue, "routing_key": key}
                for source, queue, key in (*routes, ("dlx", DEAD, ""))
            ],
        }

    def _list_permissions(self) -> list[dict[str, str]]:
        rng = random.Random(self._seed)
        permissions = []
        for number, user in enumerate(self.users):
            own = f"^(app[.].*consumer-{rng.randrange(len(self._tenant_queues)):02}|{user}[.].*|events)$"
            patterns = {"configure": own, "write": own, "read": own if number % 5 else ".*"}
            vhosts = set(rng.sample(self.vhosts, 2)) | (set() if number % 3 else {VHOST})
            permissions += [{"user": user, "vhost": vhost} | patterns for vhost in sorted(vhosts)]
        return permissions

    def _build_body(self, number: int, rng: random.Random) -> bytes:
        items = [
            {
                "sku": f"SKU-{rng.randrange(10**6)}",
                "quantity": rng.randrange(9),
                "price": round(rng.random() * 99, 2),
                "title": " ".join(rng.choices(self._words, k=4)),
            }
            for _ in range(int(200 ** rng.random()) - 1)
        ]
        customer = {"email": f"user{number}@example.com", "phone": f"+4915{number:08}", "tier": "gold"}
        order = {"order_id": f"ord-{number:07}", "customer": customer, "token": f"{rng.getrandbits(96):x}"}
        return json.dumps(order | {"status": "open", "items": items}).encode()

    def _build_properties(self, number: int) -> pika.BasicProperties:
        kind_number, word_number = divmod(number % self._groups, len(self._words))
        word, kind = self._words[word_number], _KINDS[kind_number]
        error = f"{word} {kind.lower()} for order {number}"
        frames = "".join(f"\tat com.example.{word}.Handler.step{line}(Handler.java:{40 + line})\n" for line in range(8))
        trace = f"com.example.{word}.{word.title()}{kind}Exception: {error}\n{frames}"
        headers = {"x-exception-message": error, "x-exception-stacktrace": trace, "tenant": f"t{number % 9}"}
        return pika.BasicProperties(
            content_type="application/json", headers=headers, delivery_mode=2, expiration="0", message_id=f"m-{number}"
        )
