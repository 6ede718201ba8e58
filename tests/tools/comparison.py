"""Compares a client's calls through the gateway with the same calls made directly to the broker."""

import json
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout


class Login(NamedTuple):
    """A management API's URL, which ends in `/api`, and the credentials for it."""

    url: str
    username: str
    password: str


class Result(NamedTuple):
    """A call's output, and its exit status or HTTP error status. Success is 0."""

    status: int
    output: Any


@dataclass(frozen=True)
class Comparison:
    """Needs a broker that no other test is changing."""

    call: Callable[[Login, str], Result]
    broker: TestBroker
    vhost: str
    direct: Login
    gateway: Login

    def run_directly(self, steps: Sequence[str]) -> None:
        for step in steps:
            result = self.call(self.direct, step)
            assert result.status == 0, (step, result)

    def check_changes(self, steps: Sequence[str]) -> None:
        """Check that each step has the same output and effect both ways. The steps must end in the initial state."""
        direct, gateway = (self._record(login, steps) for login in (self.direct, self.gateway))
        _check_equal(steps, direct, gateway)
        for step, (result, _) in zip(steps, direct, strict=True):
            assert result.status == 0, (step, result)

    def check_reads(self, steps: Sequence[str]) -> None:
        """Check that each step succeeds with the same output both ways."""
        direct, gateway = zip(*map(self._read_both_ways, steps), strict=True)
        _check_equal(steps, direct, gateway)
        for step, result in zip(steps, direct, strict=True):
            assert result.status == 0, (step, result)

    def check_failures(self, steps: Sequence[str]) -> None:
        """Check that each step fails with the same error both ways, and changes nothing."""
        direct, gateway = (self._record(login, steps) for login in (self.direct, self.gateway))
        _check_equal(steps, direct, gateway)
        for step, (result, changes) in zip(steps, direct, strict=True):
            assert result.status != 0, step
            assert not changes, (step, changes)

    def read_state(self) -> set[str]:
        """Return the broker's definitions, and the number of messages in each queue of the vhost."""
        definitions = self.broker.api("GET", "definitions")
        for user in definitions["users"]:
            # The salt is random.
            del user["password_hash"]
        # A new vhost's permissions depend on who created it.
        definitions["permissions"] = [row for row in definitions["permissions"] if row["vhost"] == self.vhost]
        # Clearing a vhost's last limit leaves an empty parameter.
        definitions["parameters"] = [row for row in definitions["parameters"] if row["value"]]
        with self.broker.connect(self.vhost) as connection:
            channel = connection.channel()
            for queue in definitions["queues"]:
                if queue["vhost"] == self.vhost:
                    queue["messages"] = channel.queue_declare(queue["name"], passive=True).method.message_count
        lists = {kind: items for kind, items in definitions.items() if isinstance(items, list)}
        return {f"{kind}: {json.dumps(item, sort_keys=True)}" for kind, items in lists.items() for item in items}

    def _record(self, login: Login, steps: Sequence[str]) -> list[tuple[Result, set[str]]]:
        """Return each step's result, and the objects that it added or removed."""
        recorded = []
        before = self.read_state()
        for step in steps:
            result = self.call(login, step)
            after = self.read_state()
            recorded.append((result, before ^ after))
            before = after
        return recorded

    def _read_both_ways(self, step: str) -> tuple[Result, Result]:
        """Read until the results agree, because the broker may refresh its statistics between two calls."""
        deadline = time.monotonic() + scale_timeout(20)
        while True:
            direct, gateway = self.call(self.direct, step), self.call(self.gateway, step)
            if direct == gateway or time.monotonic() > deadline:
                return direct, gateway
            time.sleep(0.5)


def _check_equal(steps: Sequence[str], direct: Sequence[object], gateway: Sequence[object]) -> None:
    differences = [
        f"{step}\n  direct:  {expected}\n  gateway: {actual}"
        for step, expected, actual in zip(steps, direct, gateway, strict=True)
        if actual != expected
    ]
    assert not differences, "\n".join(differences)
