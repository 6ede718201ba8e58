"""Checks Warren's access decisions against real operations and the broker's regex engine."""

import base64
import json
import random
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec
import requests

from brokers.rabbitmq.permissions.decision import decide_access
from brokers.rabbitmq.permissions.expression import match_expression
from brokers.rabbitmq.permissions.model import AccessIndex, Definitions, build_access_index
from tests.access.permission_oracle import PermissionOracle
from tests.soak.size import SOAK_MARKS, choose_size
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.node import evaluate_on_node
from tests.support.rabbitmq.own_broker import run_own_broker
from tests.support.waiting import scale_timeout

pytestmark = SOAK_MARKS

DECISIONS = choose_size(5_000, full=20_000)
EXPRESSIONS = choose_size(3_000, full=30_000)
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


def match_on_broker(folder: Path, version: str, some: Sequence[tuple[str, str]], *, bounded: bool) -> list[bool]:
    """Match each (regex, name) pair in the broker's Erlang VM. An invalid regex never matches."""
    listed = ",".join(
        f'{{<<"{base64.b64encode(expression.encode()).decode()}">>,<<"{base64.b64encode(name.encode()).decode()}">>}}'
        for expression, name in some
    )
    program = (
        f"[case catch re:run(base64:decode(N), base64:decode(E), [{{capture, none}}{_LIMITED if bounded else ''}]) "
        f"of match -> 1; _ -> 0 end || {{E, N}} <- [{listed}]]."
    )
    return [bool(one) for one in json.loads(evaluate_on_node(folder, version, program))]


def test_access_decisions_match_a_real_broker(broker: TestBroker, vhost: str) -> None:
    oracle = PermissionOracle(broker.management, broker.amqp, vhost, (broker.username, broker.password), seed=DECISIONS)
    wrong, undecided = [], 0
    try:
        oracle.fill(users=choose_size(12, full=200))
        access = _fetch_access(broker)
        questions = [*oracle.generate_edge_cases(), *oracle.generate_questions(DECISIONS)]
        for question in questions:
            answer = decide_access(access, question)
            undecided += answer.allowed is None
            if answer.allowed is not None and answer.allowed != oracle.allows(question):
                wrong.append((question, answer))
    finally:
        oracle.end()
    tried = f"{len(questions):,} decisions ({sum(one.passive for one in questions)} passive declares)"
    print(f"{access.rabbitmq}: {tried}: {len(wrong)} wrong, {undecided} undecidable", *wrong, sep="\n")
    assert not wrong, wrong[:5]
    assert undecided < DECISIONS / 100


def test_expressions_match_the_brokers_regex_engine(broker: TestBroker, tmp_path: Path) -> None:
    cases, expected, folder = list(generate_regex_cases(EXPRESSIONS, seed=17)), [], tmp_path / "node"
    # rabbitmqctl needs the node's folder, which a shared broker may not have on this machine.
    with run_own_broker(broker.version, folder) as own:
        engine = _fetch_access(own).engine
        for first in range(0, EXPRESSIONS, _AT_ONCE):
            expected += match_on_broker(folder, own.version, cases[first : first + _AT_ONCE], bounded=engine.bounded)
    wrong, undecided = [], 0
    for (expression, name), matches in zip(cases, expected, strict=True):
        found = match_expression(expression, name, engine)
        undecided += found.matches is None
        if found.matches is not None and found.matches != matches:
            wrong.append((expression, name, found))
    print(f"{EXPRESSIONS:,} expressions: {len(wrong)} wrong, {undecided} undecidable")
    assert not wrong, wrong[:5]
    assert undecided < EXPRESSIONS / 20


def _fetch_access(broker: TestBroker) -> AccessIndex:
    def get(path: str) -> requests.Response:
        return requests.get(
            f"{broker.management}/api/{path}", auth=(broker.username, broker.password), timeout=scale_timeout(60)
        )

    overview = get("overview").json()
    found = msgspec.json.decode(get("definitions").content, type=Definitions)
    return build_access_index(found, overview["rabbitmq_version"], overview["erlang_version"])
