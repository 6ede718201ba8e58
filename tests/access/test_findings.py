"""Permission findings and their suggested fixes."""

import io
import json
from contextlib import nullcontext
from pathlib import Path

import pytest
from django.core.management import CommandError, call_command

from brokers.access.analysis.all_findings import compute_all_security_findings
from brokers.access.analysis.index import PermissionIndex
from brokers.access.file_findings import check_definitions_file
from brokers.access.files.read import read_permission_file
from brokers.core.text_encoding import FileError
from brokers.rabbitmq.permissions.expression import EVERY_NAME
from brokers.rabbitmq.permissions.findings import audit_permissions
from brokers.rabbitmq.permissions.model import AccessIndex, build_access_index
from dashboard.management.commands.access import Command
from tests.support.cases import all_cases

FILE = {
    "users": [
        {"name": "billing", "password_hash": "hidden-hash", "tags": ""},
        {"name": "watch", "tags": ["monitoring"]},
        {"name": "guest", "tags": "administrator"},
    ],
    "vhosts": [{"name": "/"}, {"name": "shop"}],
    "permissions": [{"user": "billing", "vhost": "/", "configure": "logs*", "write": "orders", "read": "^a|b$"}],
    "topic_permissions": [{"user": "billing", "vhost": "/", "exchange": "amq.topic", "write": "a/b", "read": ".*"}],
    "queues": [{"name": name, "vhost": "/"} for name in ("orders", "old-orders-x", "catalog", "old-eu.orders")],
}


def parse_access_file(data: bytes, rabbitmq: str, erlang: str) -> AccessIndex:
    return build_access_index(read_permission_file(data).definitions, rabbitmq, erlang)


@all_cases("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_overly_broad_expressions_are_reported(encoding: str) -> None:
    found = audit_permissions(parse_access_file(json.dumps(FILE).encode(encoding), "4.3.6", "29"))
    assert {one.code: one.fix for one in found} == {
        "glob": "^logs.*$",
        "half_anchored": "^(a|b)$",
        "unanchored": "^orders$",
        "topic_slash": r"a\.b",
        "guest": "",
        "watcher": "",
    }


@all_cases(
    ("expression", "code", "fix"),
    [
        ("^a$|^b$", None, ""),
        ("^a|b|c$", "half_anchored", "^(a|b|c)$"),
        ("eu.orders-*", "glob", r"^eu\.orders-.*$"),
        ("orders", "unanchored", "^orders$"),
        # These fixes would change nothing.
        ("old-orders", None, ""),
        ("old-", None, ""),
        ("catalog*", "glob", ""),
        ("^x|y$", "half_anchored", ""),
        # No object has this name, so the name alone would open nothing.
        ("old-ord", "unanchored", ""),
    ],
)
def test_finding_suggests_a_replacement_expression(expression: str, code: str | None, fix: str) -> None:
    told = {**FILE, "users": [], "topic_permissions": []}
    told["permissions"] = [{"user": "billing", "vhost": "/", "configure": "", "write": "", "read": expression}]
    found = audit_permissions(parse_access_file(json.dumps(told).encode(), "4.3.6", "29"))
    assert [(one.code, one.fix) for one in found] == ([(code, fix)] if code else [])


@all_cases(
    ("expression", "fix"),
    [
        ("payments.*", "^payments.*"),
        ("payments$", "^payments$"),
        ("payments|orders", "^(payments|orders)"),
        ("^payments|orders", "^(payments|orders)"),
        ("(payments|orders).*", "^(payments|orders).*"),
        (r"(?!old|amq\.).*", r"^(?!old|amq\.).*"),
        # No name starts with this text, so the intended match can't be inferred.
        ("ments.*", ""),
        *((sound, None) for sound in ("-payments$", ".*payments", "^payments|^orders", "(.*)", "[a-z-]+", "^old|^pay")),
        *((everything, None) for everything in sorted(EVERY_NAME)),
    ],
)
@all_cases("erlang", ["25", "29"])
def test_unanchored_expression_is_reported_with_unintended_matches(
    expression: str, fix: str | None, erlang: str
) -> None:
    told = {
        "vhosts": [{"name": "/"}],
        "permissions": [{"user": "billing", "vhost": "/", "configure": "", "write": "", "read": expression}],
        "queues": [{"name": name, "vhost": "/"} for name in ("payments", "old-payments", "secret-orders")],
    }
    access = parse_access_file(json.dumps(told).encode(), "4.0.9", erlang)
    found = [(one.code, one.fix) for one in audit_permissions(access)]
    assert found == ([] if fix is None else [("unanchored", fix)])
    assert found == [(one.code, one.fix) for one in compute_all_security_findings(PermissionIndex(access))]


@all_cases("expression", sorted(EVERY_NAME))
def test_every_match_all_regex_counts_as_full_permissions(expression: str) -> None:
    told = {
        "users": [{"name": "billing"}],
        "vhosts": [{"name": "a"}, {"name": "b"}],
        "permissions": [
            {"user": "billing", "vhost": vhost, "configure": expression, "write": ".*", "read": expression}
            for vhost in ("a", "b")
        ],
    }
    assert [one.code for one in audit_permissions(parse_access_file(json.dumps(told).encode(), "", ""))] == [
        "everything"
    ]


def test_finding_lists_only_names_that_its_fix_removes() -> None:
    queues = [{"name": name, "vhost": "/"} for name in ("orders", "orders.dlq", "old-orders")]
    found = audit_permissions(parse_access_file(json.dumps({**FILE, "queues": queues}).encode(), "", ""))
    assert [one.says for one in found if one.code == "unanchored"] == [
        r"billing in /: write 'orders' also matches old-orders because it is not anchored. Use '^orders(\.|$)'."
    ]


@all_cases(("expression", "fixes"), [("^a[./]b", []), (r"^a\/b", [r"^a\.b"]), ("^a/[^/]+$", [r"^a\.[^.]+$"])])
def test_topic_fix_replaces_only_slashes_that_matter(expression: str, fixes: list[str]) -> None:
    topics = [{"user": "billing", "vhost": "/", "exchange": "amq.topic", "write": expression, "read": ""}]
    found = audit_permissions(parse_access_file(json.dumps({**FILE, "topic_permissions": topics}).encode(), "", ""))
    assert [one.fix for one in found if one.code == "topic_slash"] == fixes


def test_problems_in_a_definitions_file_are_reported() -> None:
    told = {
        "users": [
            {"name": "merchant1", "password": "secret", "tags": "admin"},
            {"name": "merchant10", "password_hash": ""},
        ],
        "vhosts": [{"name": "/"}],
        "permissions": [
            {"user": "merchant1", "vhost": "/", "configure": "", "write": "", "read": "^merchant1.*"},
            {"user": "gone", "vhost": "shop", "configure": "", "write": "", "read": ""},
        ],
        "topic_permissions": [{"user": "merchant1", "vhost": "/", "exchange": "", "write": "a", "read": "a"}],
    }
    found = {one.code: one for one in check_definitions_file(read_permission_file(json.dumps(told).encode()))}
    assert [*found] == [
        "no_such_user",
        "no_such_vhost",
        "plain_password",
        "open_number",
        "topic_default",
        "no_password",
        "unknown_tag",
    ]
    assert "secret" not in str(found)
    assert found["open_number"].fix == "^merchant1([^0-9].*)?$"


def test_a_file_without_definitions_is_refused() -> None:
    for data in (b"[]", b"{}", b"\xff\xff\xff"):
        with pytest.raises(FileError):
            parse_access_file(data, "", "")


def test_access_command_sets_the_exit_status(tmp_path: Path) -> None:
    path = tmp_path / "definitions.json"
    path.write_text(json.dumps(FILE))
    for name, status in (("orders", 0), ("mails", 1)):
        out = io.StringIO()
        arguments = ("billing", "/", "basic.publish", f"exchange={name}", f"--definitions={path}")
        with pytest.raises(SystemExit, match=str(status)) if status else nullcontext():
            call_command("access", "may", *arguments, stdout=out)
        assert json.loads(out.getvalue())["allowed"] is (status == 0)
    with pytest.raises(SystemExit):
        call_command("access", "findings", f"--definitions={path}", "--fail-on=warning", stdout=(out := io.StringIO()))
    assert "hidden-hash" not in out.getvalue()


@pytest.mark.parametrize(
    ("arguments", "says"),
    [
        (("billing", "/", "queue.purg", "queue=orders"), "no operation 'queue.purg'"),
        (("billing", "/", "queue.purge"), "needs queue"),
        (("billing", "/", "queue.purge", "orders"), "queue=orders"),
        (("billing", "/", "queue.purge", "qeue=orders"), "no field 'qeue'"),
        (("billing", "/"), "required: operation"),
        (("billing", "/", "queue.purge", "queue=a", "--rabbitmq=four"), "'four' is not a valid version"),
        (("billing", "/", "queue.purge", "queue=a", "--rabitmq=4"), "unrecognized"),
        (("billing", "/", "queue.purge", "queue=a", "--definitions=nowhere"), "Can't read nowhere"),
        (("billing", "/", "queue.purge", "queue=a", "--broker=nowhere"), "not allowed with"),
    ],
)
def test_usage_errors_exit_with_status_3(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], arguments: tuple[str, ...], says: str
) -> None:
    path = tmp_path / "definitions.json"
    path.write_text(json.dumps(FILE))
    with pytest.raises(SystemExit) as ended:
        Command().run_from_argv(["manage.py", "access", "may", f"--definitions={path}", *arguments])
    assert ended.value.code == 3
    assert says in capsys.readouterr().err


@pytest.mark.django_db
def test_unknown_broker_exits_with_error_status(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        Command().run_from_argv(["manage.py", "access", "may", "a", "/", "connect", "--broker=nowhere"])
    assert (ended.value.code, "no broker named nowhere" in capsys.readouterr().err) == (3, True)


@pytest.mark.parametrize(
    ("text", "says"),
    [("", "is empty"), ("{\n  'users': []\n}", "line 2, column 3"), ("{}", "The file has no vhosts")],
)
def test_invalid_file_gives_a_helpful_error(tmp_path: Path, text: str, says: str) -> None:
    path = tmp_path / "definitions.json"
    for encoding in ("utf-8-sig", "utf-16"):
        path.write_text(text, encoding)
        with pytest.raises(CommandError) as refused:
            call_command("access", "findings", f"--definitions={path}")
        assert str(path) in str(refused.value)
        assert says in str(refused.value)
