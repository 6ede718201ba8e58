"""Permission patterns that were mistyped or damaged by pasting."""

from html import unescape

from hypothesis import given
from hypothesis import strategies as st

from brokers.access.analysis.all_findings import compute_all_security_findings
from brokers.access.analysis.index import PermissionIndex
from brokers.access.suggestions.patterns import escape_literal_name, join_alternatives
from brokers.rabbitmq.permissions.expression import Engine, match_expression
from brokers.rabbitmq.permissions.findings import AccessFinding, audit_permissions
from brokers.rabbitmq.permissions.model import Definitions, PermissionRow, Queue, TopicRow, Vhost, build_access_index
from dashboard.access.queries.markup import render_quoted_text_as_code
from tests.support.cases import all_cases

QUEUES = ("orders.new", "billing", "mail-eu-out", "old-billing")
BOTH = r"^(orders\.new|billing)$"
# Each pattern with its repair. tests/access/edits/test_findings_real.py tries them on brokers.
TYPOS = [
    *((f"orders.new{gap}billing", BOTH) for gap in (",", ", ", ";", " ", "\n", "\r\n")),
    (r"^orders\.new,billing$", BOTH),
    (r"^(orders\.new, billing)$", BOTH),
    (r"^orders\.new$,^billing$", r"^orders\.new$|^billing$"),
    ('["orders.new", "billing"]', BOTH),
    ("orders*,billing", "^(orders.*|billing)$"),
    ("/^orders/", "^orders"),
    ("/^ORDERS/i", "(?i)^ORDERS"),
    ("/billing/", "^billing"),
    *((f"{start}^billing${end}", "^billing$") for start, end in ('""', "''", "“”", "``", ("", '",'), (" ", "\n"))),
    ('"billing"', "^billing$"),
    ("'.*'", ".*"),
    (".* ", ".*"),
    ("^billing ", "^billing"),
    (r"^(orders\.new | billing)$", BOTH),
    ("^(orders\\.new|\n  billing)$", BOTH),
    ("^bil\u200bling$", "^billing$"),
    ("\ufeff^billing$\u00a0", "^billing$"),
    ("^mail\u2013eu", "^mail-eu"),
    ("\u02c6billing$", "^billing$"),
    (r"^orders\\.new$", r"^orders\.new$"),
    (r"^(orders\\\\.new|billing)$", BOTH),
    (r'"^orders\\..*"', r"^orders\..*"),
    ("^billing\b", r"^billing\b"),
    ("&quot;^billing$&quot;", "^billing$"),
    (r"^(orders\.new&#124;billing)$", BOTH),
    ("%5Ebilling%24", "^billing$"),
    (r"^(orders\.new\|billing)$", BOTH),
    (r"^orders.\*", "^orders.*"),
    (r"^orders\.\*$", r"^orders\..*$"),
    ("^[orders.new](http://orders.new)$", "^orders.new$"),
    ("orders.#", r"^orders(\..*)?$"),
    ("mail-*-out", "^mail-.*-out$"),
]


def audit(pattern: str, queues: tuple[str, ...] = QUEUES) -> list[AccessFinding]:
    row = PermissionRow("app", "/", "", "", pattern)
    definitions = Definitions(vhosts=(Vhost("/"),), permissions=(row,), queues=tuple(Queue(one, "/") for one in queues))
    access = build_access_index(definitions)
    findings = audit_permissions(access)
    assert compute_all_security_findings(PermissionIndex(access)) == findings
    return findings


@all_cases(("pattern", "fix"), TYPOS)
def test_typo_is_repaired_in_one_step(pattern: str, fix: str) -> None:
    assert [(one.code, one.severity, one.fix) for one in audit(pattern)] == [("mistyped", "warning", fix)]
    assert audit(fix) == []


@all_cases(("pattern", "fix"), [("*", "^.*$"), ("*.new", r"^.*\.new$"), ("**^billing$**", "^billing$")])
def test_invalid_pattern_gets_a_repair(pattern: str, fix: str) -> None:
    assert [(one.code, one.fix) for one in audit(pattern)] == [("invalid", fix)]


@all_cases("pattern", ["^)", "^(orders", r"^orders\..*)$"])
def test_unbalanced_parenthesis_is_reported(pattern: str) -> None:
    assert [one.code for one in audit(pattern)] == ["invalid"]


@all_cases(
    "pattern",
    [
        *("^$", "$^", "^ $", " ", '""', "'^$'", "(?!)", "a^"),
        *("^shipping$", r"^shipping\..*", "^Shipping$", "^my queue$", "^Shop.Order, Shop_.*", "^/queue/a/", "/eu/"),
        *(r"^shard-\d{1,3}$", "^[a-z, ]+-x$", r"^CORP\\.*", r"^CORP\\dave$", "(?x) ^ billing $", r"^a\ $", "^a *$"),
        *("^(?!a,b)x", "^c#-jobs$", "^it's$", r"^amq\.gen-.*|^amq\.default$", "^очередь$", "^R&D$", "^100%$"),
    ],
)
def test_deliberate_pattern_is_not_reported(pattern: str) -> None:
    assert audit(pattern) == audit(pattern, ()) == []


@given(st.lists(st.text(" ,;\"'/\\#*|&.\u200b\u2013aA", min_size=1, max_size=6), min_size=1, max_size=3, unique=True))
def test_pattern_for_existing_names_is_never_a_typo(names: list[str]) -> None:
    assert audit(join_alternatives([escape_literal_name(name) for name in names]), (*names, "a")) == []


@given(st.text(' ,"/\\#*|^$().\n[]{}aA', max_size=10))
def test_repair_is_a_valid_regex(pattern: str) -> None:
    for finding in audit(pattern, ("a", "a.a")):
        assert finding.code != "mistyped" or not match_expression(finding.fix, "a", Engine()).invalid


def test_doubtful_typo_is_a_notice_until_a_queue_confirms_it() -> None:
    assert [one.severity for pattern in ("a,b", "/^a/") for one in audit(pattern, ())] == ["notice", "warning"]
    [finding] = audit("orders.new,billing")
    assert finding.says == (
        "app in /: read 'orders.new,billing' is a list, but RabbitMQ expects one regular expression. "
        rf"Use '{BOTH}' to allow billing, orders.new."
    )


def test_wrong_case_is_a_notice_because_the_queue_may_not_be_declared_yet() -> None:
    assert [(one.severity, one.fix) for one in audit("^Billing$")] == [("notice", "^billing$")]


def test_damaged_exclusion_names_what_it_lets_through() -> None:
    [finding] = audit(r"^(?!orders\\.).*")
    assert (finding.fix, finding.excess) == (r"^(?!orders\.).*", ("orders.new",))


@all_cases(("pattern", "shown"), [(r"^orders\\.new$",) * 2, ("^bil\u200bling$", r"^bil\u200bling$")])
def test_page_shows_the_damage(pattern: str, shown: str) -> None:
    assert f"<bdi>{shown}</bdi>" in unescape(render_quoted_text_as_code(audit(pattern)[0].says))


@all_cases(
    ("write", "read", "fixes"),
    [
        ("orders.#", "orders.#", [r"^orders(\..*)?$"]),
        ("/^eu/", '"^{username}/.*"', [r"^{username}\..*", "^eu"]),
        (r"^{username}\..*", r"^orders\.\*$", []),
    ],
)
def test_topic_typo_is_repaired(write: str, read: str, fixes: list[str]) -> None:
    access = build_access_index(Definitions(topic_permissions=(TopicRow("app", "/", "amq.topic", write, read),)))
    assert [(one.code, one.fix) for one in audit_permissions(access)] == [("topic_mistyped", fix) for fix in fixes]
