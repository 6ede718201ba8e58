"""After random changes to a generated broker, `apply --prune` gives real clients exactly their original access."""

import json
import random
import secrets
from contextlib import suppress
from urllib.parse import quote

import pika
import pytest
import requests
from pika.exceptions import AMQPConnectionError, AMQPError

from tests.access.access_file.conftest import export_own_part
from tests.support.waiting import scale_timeout

pytestmark = pytest.mark.slow
PATTERNS = ("", ".*", ".*", "^orders", "^(orders|amq\\.topic)", "mail|topic", "^(?!mail)", "büro", "^$")
KEYS = ("", ".*", "^eu\\.", "^us\\.", "^{username}$")
TAGS = ("", "", "management", "monitoring", "policymaker,impersonator", "administrator")
QUEUES = ("orders", "mail", "büro")


class GeneratedBroker:
    def __init__(self, place, seed):
        self.place, self.random = place, random.Random(seed)
        self.passwords = {place.user(name): "first" for name in ("no", "büro: #1", "a/b")}
        self.vhosts = [place.vhost(name) for name in ("shop", "404/注文")]
        for vhost in self.vhosts:
            for queue in QUEUES:
                self.send("PUT", "queues", vhost, queue, body={"durable": True})
            for user in self.passwords:
                place.permit(user, vhost, *self.random.choices(PATTERNS, k=3))

    def send(self, method, *segments, body=None):
        path = "/".join(quote(segment, safe="") for segment in segments)
        return self.place.real.api(method, path, body, expect=(404,) if method == "DELETE" else ())

    def change_at_random(self, count):
        pick = self.random.choice
        for _ in range(count):
            user, vhost = pick(list(self.passwords)), pick(self.vhosts)
            patterns = {name: pick(PATTERNS) for name in ("configure", "write", "read")}
            keys = {"exchange": "amq.topic", "write": pick(KEYS), "read": pick(KEYS)}
            # Only a limit of 0 has an effect that doesn't depend on how fast connections close.
            limit = {"value": pick((-1, 0, 100, 200))}
            segments, body = pick(
                [
                    *[(("permissions", vhost, user), patterns), (("topic-permissions", vhost, user), keys)] * 2,
                    (("user-limits", user, pick(("max-connections", "max-channels"))), limit),
                    (("vhost-limits", vhost, pick(("max-connections", "max-queues"))), limit),
                    (("users", user), {"password": "first", "tags": pick(TAGS)}),
                ]
            )
            if segments[0] != "users" and self.random.random() < 0.3:
                self.send("DELETE", *segments)
            else:
                self.send("PUT", *segments, body=body)

    def probe(self):
        """Return what each user can do."""
        allowed = set()
        for user, password in self.passwords.items():
            for path in ("whoami", "nodes", "users"):
                url, auth = f"{self.place.real.management}/api/{path}", (user.encode(), password.encode())
                if requests.get(url, auth=auth, timeout=scale_timeout(20)).ok:
                    allowed.add((user, path))
            for vhost in self.vhosts:
                allowed |= {(user, vhost, *operation) for operation in self._probe_amqp(user, password, vhost)}
        return allowed

    def _probe_amqp(self, user, password, vhost):
        parameters = pika.URLParameters(self.place.real.amqp)
        parameters.virtual_host, parameters.credentials = vhost, pika.PlainCredentials(user, password)
        operations = [
            *((verb, queue) for verb in ("declare", "get") for queue in QUEUES),
            *((verb, key) for verb in ("publish", "bind") for key in ("eu.a", "us.a", user)),
        ]
        # A refused vhost or an exceeded limit closes the connection.
        with suppress(AMQPConnectionError), pika.BlockingConnection(parameters) as connection:
            yield ("connect",)
            for verb, name in operations:
                channel = connection.channel()
                with suppress(AMQPError):
                    run_operation(channel, verb, name)
                    yield verb, name
                    channel.close()

    def read_limits(self):
        rows = [*self.send("GET", "user-limits"), *self.send("GET", "vhost-limits")]
        limits = ((row.get("user") or row["vhost"], dict(row["value"])) for row in rows)
        return {
            (owner, name): value
            for owner, values in limits
            for name, value in values.items()
            if self.place.mark in owner and value >= 0
        }


def run_operation(channel, verb, name):
    if verb == "declare":
        channel.queue_declare(f"{name}.{secrets.token_hex(4)}", exclusive=True)
    elif verb == "get":
        channel.basic_get(name)
    elif verb == "publish":
        channel.confirm_delivery()
        channel.basic_publish("amq.topic", name, b"")
    else:
        channel.queue_bind("orders", "amq.topic", name)


@pytest.mark.parametrize("seed", range(4))
def test_pruning_restores_the_original_access(place, access, tmp_path, seed):
    generated, file, passwords = GeneratedBroker(place, seed), tmp_path / "access.yaml", tmp_path / "passwords.json"
    apply = ("apply", place.broker.name, file)
    generated.change_at_random(10)
    original, limits = generated.probe(), generated.read_limits()
    assert any(len(operation) == 4 for operation in original), "No client can do anything."
    file.write_text(export_own_part(access, place))
    assert access(*apply, "--check") == (0, "No drift.\n", "")

    stranger, elsewhere = place.user("stranger"), place.vhost("elsewhere")
    place.permit(stranger, elsewhere)
    place.permit(stranger, generated.vhosts[0], ".*", ".*", ".*")
    deleted = generated.random.sample(sorted(generated.passwords), k=seed % 2)
    generated.passwords[stranger] = "first"
    generated.change_at_random(25)
    # The file doesn't manage an unlisted user's tags or limits.
    generated.send("PUT", "users", stranger, body={"password": "first", "tags": ""})
    for name in ("max-connections", "max-channels"):
        generated.send("DELETE", "user-limits", stranger, name)
    for user in deleted:
        generated.send("DELETE", "users", user)
    assert generated.probe() != original
    assert access(*apply, "--check")[0] == 1

    # RabbitMQ can list the probe's connections for a moment after they close.
    status, _, notes = access(*apply, "--prune", "--passwords", passwords, "--revoke", stranger)
    assert status == 0, notes
    if deleted:
        generated.passwords |= json.loads(passwords.read_text())
    assert (generated.probe(), generated.read_limits()) == (original, limits)
    assert place.row(stranger, elsewhere) is not None
    assert access(*apply, "--check") == (0, "No drift.\n", "")
    assert access(*apply, "--prune") == (0, "Nothing to change.\n", "")
