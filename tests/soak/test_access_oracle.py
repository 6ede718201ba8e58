"""Checks Warren's access decisions against real operations and the broker's regex engine.

    python -m benchmarks.access_oracle --decisions 20000 --pairs 30000 --ctl "4.3=docker exec rabbit rabbitmqctl"

Uses the brokers in WARREN_TEST_BROKERS. `--ctl VERSION=COMMAND` sets the rabbitmqctl command for a broker; without it,
that broker's regex check is skipped. Prints a table and the first mismatches, and exits with 1 if there are any.
"""

from __future__ import annotations

import argparse
import base64
import json
import os
import random
import secrets
import shlex
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence

import msgspec
import requests

from brokers.rabbitmq.permissions.decision import decide_access
from brokers.rabbitmq.permissions.expression import match_expression
from brokers.rabbitmq.permissions.model import AccessIndex, Definitions, build_access_index
from tests.access.permission_oracle import PermissionOracle
from tests.support.brokers import TestBroker

_WORDS = ("orders", "app-", "a", "b", "x", "eu", "Ж", "é", "1", "_", "-", " ", "amq.", "logs")
_PARTS = (
    *_WORDS,
    *(
        "^",
        "$",
        ".",
        ".*",
        "*",
        "+",
        "?",
        "|",
        "(",
        ")",
        "(?:",
        "(?i)",
        "(?!",
        "(?=",
        "(?<=",
        "[",
        "]",
        "[^",
        "-",
        "\\",
    ),
    *("{2}", "{1,}", "{,2}", r"\d", r"\w", r"\W", r"\s", r"\b", r"\.", r"\-", r"\A", r"\z", r"\Z", r"\x41", r"\1"),
    *("[a-z]", "[[:alpha:]]", r"[\w-]", r"[a-\d]", "#", "/", "(?x)", r"\Q", r"\E", r"\R", r"\h", r"\K", "(?s)", "++"),
)
_AT_ONCE = 1_000
_LIMITED = ", {match_limit, 50000}"


def generate_regex_cases(count: int, seed: int) -> Iterator[tuple[str, str]]:
    """Yield random regular expressions, each with a name that is likely to match."""
    chance = random.Random(seed)
    for _ in range(count):
        expression = "".join(chance.choices(_PARTS, k=chance.randint(1, 7)))
        words = [part for part in _WORDS if part in expression] * 2 + list(_WORDS)
        yield expression, "".join(chance.choices(words, k=chance.randint(0, 4)))


def match_on_broker(ctl: Sequence[str], some: Sequence[tuple[str, str]], *, bounded: bool) -> list[bool]:
    """Match each (regex, name) pair in the broker's Erlang VM. An invalid regex never matches."""
    listed = ",".join(
        f'{{<<"{base64.b64encode(expression.encode()).decode()}">>,<<"{base64.b64encode(name.encode()).decode()}">>}}'
        for expression, name in some
    )
    program = (
        f"[case catch re:run(base64:decode(N), base64:decode(E), [{{capture, none}}{_LIMITED if bounded else ''}]) "
        f"of match -> 1; _ -> 0 end || {{E, N}} <- [{listed}]]."
    )
    done = subprocess.run([*ctl, "eval", program], capture_output=True, text=True, check=True, timeout=300)
    return [bool(one) for one in json.loads(done.stdout)]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--decisions", type=int, default=20_000)
    parser.add_argument("--pairs", type=int, default=30_000)
    parser.add_argument("--seed", type=int, default=17)
    parser.add_argument("--ctl", action="append", default=[])
    given = parser.parse_args()
    ctl = dict(one.split("=", 1) for one in given.ctl)
    print(f"{'broker':10} {'what':12} {'asked':>8} {'wrong':>6} {'undecidable':>12} {'seconds':>8}")
    wrong = 0
    for row in json.loads(os.environ["WARREN_TEST_BROKERS"]):
        broker = TestBroker(
            **{name: row[name] for name in ("version", "amqp", "management", "prometheus", "username", "password")}
        )
        wrong += _check_decisions(broker, given.decisions, given.seed)
        if broker.version in ctl:
            wrong += _check_expressions(broker, shlex.split(ctl[broker.version]), given.params, given.seed)
    return bool(wrong)


def _check_decisions(broker: TestBroker, count: int, seed: int) -> int:
    vhost, auth = f"oracle-{secrets.token_hex(4)}", (broker.username, broker.password)
    tried = PermissionOracle(broker.management, broker.amqp, vhost, auth, seed)
    began, wrong, undecided = time.monotonic(), [], 0
    tried.put(f"vhosts/{vhost}", {})
    tried.put(f"permissions/{vhost}/{broker.username}", {"configure": ".*", "write": ".*", "read": ".*"})
    try:
        tried.fill(users=max(12, count // 100))
        access = _fetch_access(broker)
        for question in tried.generate_questions(count):
            answer = decide_access(access, question)
            undecided += answer.allowed is None
            if answer.allowed is not None and answer.allowed != tried.allows(question):
                wrong.append((question, answer))
    finally:
        tried.end()
        tried.session.delete(f"{broker.management}/api/vhosts/{vhost}", timeout=60)
    return _print_mismatches(broker, "decisions", count, wrong, undecided, began)


def _check_expressions(broker: TestBroker, ctl: Sequence[str], count: int, seed: int) -> int:
    access = _fetch_access(broker)
    engine = access.engine
    began, wrong, undecided = time.monotonic(), [], 0
    some = list(generate_regex_cases(count, seed))
    for first in range(0, count, _AT_ONCE):
        part = some[first : first + _AT_ONCE]
        for (expression, name), matches in zip(part, match_on_broker(ctl, part, bounded=engine.bounded), strict=True):
            found = match_expression(expression, name, engine)
            undecided += found.matches is None
            if found.matches is not None and found.matches != matches:
                wrong.append((expression, name, found))
    return _print_mismatches(broker, "expressions", count, wrong, undecided, began)


def _fetch_access(broker: TestBroker) -> AccessIndex:
    def get(path: str) -> requests.Response:
        return requests.get(f"{broker.management}/api/{path}", auth=(broker.username, broker.password), timeout=60)

    overview = get("overview").json()
    found = msgspec.json.decode(get("definitions").content, type=Definitions)
    return build_access_index(found, overview["rabbitmq_version"], overview["erlang_version"])


def _print_mismatches(
    broker: TestBroker, what: str, count: int, wrong: Sequence[object], undecided: int, began: float
) -> int:
    took = time.monotonic() - began
    print(f"{broker.version:10} {what:12} {count:8,} {len(wrong):6} {undecided:12,} {took:8.0f}", flush=True)
    for one in wrong[:5]:
        print(f"  wrong: {one}")
    return len(wrong)


if __name__ == "__main__":
    sys.exit(main())
