"""The forms in which teams keep permissions. The tables have the layout of RabbitMQ 4.3's tools."""

import base64
import io
import json
from pathlib import Path
from textwrap import indent

import pytest
import yaml
from django.core.management import CommandError, call_command
from hypothesis import given
from hypothesis import strategies as st

from brokers.access.file_findings import check_definitions_file
from brokers.access.files.contents import UNNAMED
from brokers.access.files.definitions import SECTIONS
from brokers.access.files.read import read_permission_file
from brokers.core.text_encoding import FileError
from brokers.rabbitmq.permissions.decision import decide_access
from brokers.rabbitmq.permissions.model import PermissionRow, Queue, TopicRow, build_access_index
from brokers.rabbitmq.permissions.question import Question
from tests.access.edits.conftest import BrokerSandbox, place
from tests.support.cases import all_cases

__all__ = ["place"]
PATTERNS = {"configure": "", "write": r"^(a|b)\.x$", "read": "/^orders/"}
ROW = {"user": "billing", "vhost": "shop", **PATTERNS}
DEFINITIONS = {
    "users": [{"name": "billing", "password_hash": "x", "tags": []}],
    "vhosts": [{"name": "shop"}],
    "permissions": [ROW],
    "exchanges": [{"name": "a.x", "vhost": "shop", "internal": False}],
}
JSON = json.dumps(DEFINITIONS, indent=2)
CTL = 'Listing permissions for vhost "shop" ...\nuser\tconfigure\twrite\tread\nbilling\t\t^(a|b)\\.x$\t/^orders/\n'
ADMIN = r"""
+-------+-----------+-----------+---------+------------+
| vhost | configure |   read    |  user   |   write    |
+-------+-----------+-----------+---------+------------+
| shop  |           | /^orders/ | billing | ^(a|b)\.x$ |
+-------+-----------+-----------+---------+------------+
"""
BOXED = ADMIN.replace("| ", "│ ").replace(" |", " │")
OPERATOR = r"""
apiVersion: rabbitmq.com/v1beta1
kind: User
metadata: {name: billing}
spec: {tags: [monitoring], importCredentialsSecret: {name: login}, rabbitmqClusterReference: {name: main}}
---
kind: Secret
metadata: {name: login}
data: {username: YmlsbGluZw==}
---
kind: Permission
metadata: {name: billing-shop}
spec:
  vhost: shop
  userReference: {name: billing}
  permissions: {write: '^(a|b)\.x$', read: /^orders/}
---
kind: TopicPermission
spec:
  vhost: shop
  user: billing
  permissions: {exchange: amq.topic, write: ^eu}
---
kind: Queue
metadata: {name: orders-queue}
spec: {name: orders, vhost: shop, type: quorum, rabbitmqClusterReference: {name: main}}
"""
ANSIBLE = r"""
- hosts: brokers
  user: root
  tasks:
    - name: Add the user
      community.rabbitmq.rabbitmq_user:
        user: billing
        password: !vault secret
        permissions:
          - {vhost: shop, configure_priv: '', write_priv: '^(a|b)\.x$', read_priv: /^orders/}
    - rabbitmq_user: {user: old, read_priv: .*, state: absent}
"""
RESOURCES = [
    {"mode": "managed", "type": "rabbitmq_queue", "name": "label", "values": {"name": "orders", "vhost": "shop"}},
    {
        "mode": "managed",
        "type": "rabbitmq_permissions",
        "name": "label",
        "values": {"user": "billing", "vhost": "shop", "permissions": [PATTERNS]},
    },
]
TERRAFORM = json.dumps(
    {"planned_values": {"root_module": {"resources": RESOURCES}}, "prior_state": [{**ROW, "read": "old"}]}
)


@all_cases(
    "text",
    [
        JSON,
        yaml.safe_dump(DEFINITIONS),
        json.dumps({"permissions": [ROW]}),
        json.dumps([ROW]),
        json.dumps(ROW),
        CTL,
        f"$ rabbitmqctl list_permissions -p shop\n{CTL}\n".replace("\n", "\r\n"),
        'Listing permissions for user "billing" ...\nshop\t\t^(a|b)\\.x$\t/^orders/\n',
        '"user","vhost","configure","write","read"\n"billing","shop","","^(a|b)\\.x$","/^orders/"\n',
        '"user"\t"vhost"\t"configure"\t"write"\t"read"\t"note"\n"billing"\t"shop"\t\t^(a|b)\\.x$\t/^orders/\tx\t\n',
        CTL.replace(" ", "\u00a0"),
        CTL.replace("\n", " \n"),
        "user, vhost, configure, write, read\nbilling, shop, , ^(a|b)\\.x$, /^orders/\n",
        OPERATOR.replace("  ", "\u00a0\u00a0"),
        ADMIN,
        BOXED,
        BOXED.replace("│", "\x1b(0x\x1b(B").replace("user", "\x1b[1muser\x1b[0m"),
        OPERATOR,
        f"kind: ConfigMap\ndata:\n  definitions.json: |\n{indent(JSON, '    ')}",
        f"kind: Secret\ndata:\n  key: {'ew' * 30}\n  definitions: {base64.b64encode(JSON.encode()).decode()}",
        f"extraSecrets:\n  load-definition:\n    load_definition.json: |\n{indent(JSON, '      ')}",
        f"base: &base {json.dumps(PATTERNS)}\nusers:\n- name: billing\n  permissions: [{{<<: *base, vhost: shop}}]",
        yaml.safe_dump({"vhosts": [{"name": "shop", "permissions": [{"user": "billing", **PATTERNS}]}]}),
        ANSIBLE,
        yaml.safe_dump({"vhosts": [{"name": "shop"}], "rabbitmq_users_extra": [ROW], "timeouts": {"read": "5s"}}),
        yaml.safe_dump(
            {"terraform_version": "1", "vhosts": [{"name": "shop", "users": [{"name": "billing", **PATTERNS}]}]}
        ),
        r"- rabbitmq_user: name=billing vhost=shop configure_priv='' write_priv=^(a|b)\.x$ read_priv='/^orders/'",
        yaml.safe_dump([{"action": "rabbitmq_user user=billing vhost=shop", "args": PATTERNS}]),
        yaml.safe_dump([{"rabbitmq_user": "user=billing vhost=shop"}, {"rabbitmq_user": ROW}]),
        yaml.safe_dump({"rabbitmq_users": [{"name": "billing", "vhosts": [{"name": "shop", **PATTERNS}]}]}),
        yaml.safe_dump({"grants": [{"user": "billing", "vhost": "shop", "permissions": PATTERNS}]}),
        yaml.safe_dump({"rabbitmq_users": [ROW | {"hosts": ["mq1"]}], "rabbitmq_users_absent": [ROW | {"user": "a"}]}),
        TERRAFORM,
    ],
)
def test_every_form_gives_the_same_permissions(text: str) -> None:
    for encoding in ("utf-8", "utf-16"):
        definitions = read_permission_file(text.encode(encoding)).definitions
        assert definitions.permissions == (PermissionRow(**ROW),)
        assert [vhost.name for vhost in definitions.vhosts] == ["shop"]


def test_resources_supply_queues_tags_and_topic_permissions() -> None:
    operator, terraform = (read_permission_file(text.encode()).definitions for text in (OPERATOR, TERRAFORM))
    assert operator.queues == terraform.queues == (Queue("orders", "shop"),)
    assert [(user.name, user.tag_list) for user in operator.users] == [("billing", ("monitoring",))]
    assert operator.topic_permissions == (TopicRow("billing", "shop", "amq.topic", "^eu", ""),)


@all_cases(
    ("text", "error"),
    [
        ('resource "rabbitmq_permissions" "a" {\n  user = var.user\n}', "terraform show -json"),
        ("{{- if .Values.enabled }}\nkind: Secret\n{{- end }}", "helm template"),
        ('resource "kubernetes_manifest" "a" {\n  manifest = {\n kind: "User" }\n}', "terraform show -json"),
        ("grants:\n- {who: a, perms: [.*, .*, .*]}", "doesn't read permissions in the form at line 2"),
        ("kind: SealedSecret\nspec: {}", "encrypted"),
        ('#!/bin/sh\nrabbitmqctl set_permissions a ".*" ".*" ".*"', "This is a script"),
        ("load_definitions = /etc/rabbitmq/definitions.json", "rabbitmq.conf"),
        ('{"edits": [{"operation": "set_permissions", "user": "a", "vhost": "/", "read": "a"}]}', "This is a plan"),
        ('{"error":"not_authorised","reason":"Not administrator user"}', "error response"),
        ("<!doctype html>", "HTML"),
        ("billing\t\t.*\t.*\n", "no header"),
        (CTL.replace("\t", " "), "Line 3 doesn't have the columns"),
        (json.dumps([ROW, {**ROW, "read": ""}]), "different permissions for the same user and vhost"),
        (JSON.replace('"read"', '"raed"'), "permissions, entry 1, read: Required."),
        (json.dumps([ROW, {**ROW, "user": "b", "read": 5}]), "read: Enter text"),
        (f"data:\n  a: |\n{indent(JSON[:-1], '    ')}", "In the embedded definitions: Invalid JSON"),
        ("kind: Permission\nspec:\n\tuser: a", "line 3, column 1: use spaces instead of tabs"),
        (f"```json\n{JSON}\n```", "Markdown code fence"),
        (f"// production\n{JSON}", "comments are not allowed"),
        ("kind: Deployment\nspec: {read: {replicas: 1}}", "no vhosts or permissions"),
        ("a0: &a0 [x]\n" + "".join(f"a{n + 1}: &a{n + 1} [*a{n}, *a{n}]\n" for n in range(40)), "too much data"),
        ("a: " + "[" * 2000, "nested too deeply"),
    ],
)
def test_other_file_is_named(text: str, error: str) -> None:
    with pytest.raises(FileError, match=error):
        read_permission_file(text.encode())


@all_cases(
    ("text", "place", "reason"),
    [
        ("- rabbitmq_user: {user: a, read_priv: '{{ item.read }}'}", "line 1", "read is the placeholder"),
        ("- name: a\n- rabbitmq_user: user={{ item.name }} read_priv=.*", "line 2", "user is the placeholder"),
        ("- rabbitmq_user: {user: !vault abc, read_priv: .*}", "line 1", "!vault"),
        ("- rabbitmq_user: {user: a, permissions: '{{ grants }}'}", "line 1", "a permission is the placeholder"),
        ("- rabbitmq_user: {user: a, state: '{{ state }}'}", "line 1", "state is the placeholder"),
        ("- rabbitmq_user: user=a read_priv='.*", "line 1", "arguments can't be read"),
        ("- rabbitmq_user: user=b\n- command: rabbitmqctl set_permissions a .* .* .*", "line 2", "looks like"),
        ("- rabbitmq_user: user=b\n- uri: {url: 'http://mq/api/permissions/%2F/a'}", "line 2", "looks like"),
        ("rabbitmq_users:\n- {user: a, vhost: /, read_priv: .*}", "line 2", "configure is not set"),
        (
            "- rabbitmq_user: user=a read_priv=.*\n- rabbitmq_user: user=a state=absent\n  when: b",
            "line 2",
            "deletes a",
        ),
        ("- rabbitmq_user: user=b\n- rabbitmq_user: '{{ item }}'", "line 2", "arguments can't be read"),
        ("- rabbitmq_user: user=a\n  args: '{{ grants }}'", "line 1", "arguments can't be read"),
        ("- module_defaults: {rabbitmq_user: {}}\n  tasks: [rabbitmq_user: user=a]", "line 2", "module_defaults"),
        ("- rabbitmq_user: user=b\n- include_tasks: users.yml", "line 2", "included tasks"),
        ("- hosts: mq\n  roles: [users]\n  tasks: [rabbitmq_user: user=b]", "line 1", "included tasks"),
        ("- hosts: mq\n  tasks:\n  - block: [include: a.yml, rabbitmq_user: user=b]", "line 3", "included tasks"),
        *(
            (f"- rabbitmq_user: user=b\n- shell: {command}", "line 2", "looks like")
            for command in (
                "rabbitmqctl set_permissions_globally a .* .* .*",
                "rabbitmqadmin -q import all.json",
                "rabbitmqadmin permissions declare --user a",
                "rabbitmqadmin declare user name=a tags=administrator",
                "curl -T all.json http://mq/api/definitions",
            )
        ),
        ("vhosts: [{name: /}]\nrabbitmq_users: '{{ users }}'", "line 2", "a user is the placeholder"),
        ("rabbitmq_users_default:\n  a: {tags: administrator}", "line 2", "without a `user`"),
        (f"rabbitmq_admin_user: a\nrabbitmq_users: {json.dumps([ROW])}", "line 1", "looks like"),
        ("rabbitmq_users:\n- {user: a, password: b}", "line 2", "role's or chart's defaults"),
        (OPERATOR.replace("shop", "/").replace("{name: login}\ndata", "{name: b}\ndata"), "line 11", "Secret 'login'"),
        (OPERATOR.replace("shop", "/").replace("importCredentialsSecret", "b"), "line 11", "generated name"),
        (JSON.replace("billing", "${USER}").replace("shop", "/"), "permissions[0]", "user is the placeholder"),
        (TERRAFORM.replace('"user": "billing", "vhost": "shop"', '"vhost": "/"'), "resources[1]", "user is not set"),
        ("user,vhost,configure,write,read,type\na,/,unknown,unknown,unknown,connection", "line 2", "incomplete"),
    ],
)
def test_unresolved_entry_is_listed_and_fails_the_audit(text: str, place: str, reason: str, tmp_path: Path) -> None:
    path, out = tmp_path / "file", io.StringIO()
    path.write_text(text)
    with pytest.raises(SystemExit, match="1"):
        call_command("access", "findings", f"--definitions={path}", "--fail-on=critical", stdout=out)
    assert any(place in line and reason in line for line in out.getvalue().splitlines()), out.getvalue()
    with pytest.raises(SystemExit, match="2"):
        call_command("access", "may", "a", "/", "queue.purge", "queue=a", f"--definitions={path}", stdout=out)


@all_cases(
    "other",
    [
        "mongodb_users: [{name: a, roles: read, include: b}]",
        "rabbitmq_manage_users: yes",
        f"rabbitmq_users_by_team: {json.dumps({'shop': ROW})}",
        "rabbitmq_admin_user: billing",
    ],
)
def test_variable_that_grants_nothing_is_not_unresolved(other: str) -> None:
    assert read_permission_file(f"rabbitmq_users: {json.dumps([ROW])}\n{other}".encode()).unresolved == ()


@all_cases(
    ("password", "codes"),
    [("$MQ_PASSWORD", []), ("{{ pw }}", []), ("$ecret", ["plain_password"]), ("${PW:-guest}", ["plain_password"])],
)
def test_placeholder_is_no_plain_password(password: str, codes: list[str]) -> None:
    text = json.dumps(DEFINITIONS | {"users": [{"name": "billing", "password": password}]})
    findings = check_definitions_file(read_permission_file(text.encode()))
    assert [one.code for one in findings if "password" in one.code] == codes


def test_conditional_task_does_not_hide_an_administrator() -> None:
    text = b"- {rabbitmq_user: user=a tags=administrator, when: dev}\n- {rabbitmq_user: user=a, when: not dev}"
    assert [user.tag_list for user in read_permission_file(text).definitions.users] == [("administrator",)]


def test_only_the_answers_that_depend_on_an_unresolved_entry_are_undecidable() -> None:
    file = read_permission_file(
        b"""
- rabbitmq_user: user=courier vhost=depot read_priv=.*
- rabbitmq_user: {user: ops, tags: administrator}
- rabbitmq_user: {user: "{{ item }}", vhost: depot, read_priv: ^parcels}
"""
    )
    access = build_access_index(file.definitions)
    questions = [Question(*who.split(), "queue.purge", "a") for who in ("courier depot", "scanner depot", "ops /")]
    assert [file.qualify(one, decide_access(access, one)).allowed for one in questions] == [True, None, False]
    assert access.users["ops"].tag_list == ("administrator",)


@all_cases(
    ("pattern", "code"),
    [
        *((one, "matches_nothing") for one in (".*,", "^orders$,", r"^invoices\.")),
        *((one, None) for one in ("^$", "(?!)", "^orders$", r"^a\.x$", r"^amq\.gen-", r"^amq\.default$")),
        ("/^orders/", "mistyped"),
    ],
)
def test_pattern_that_matches_nothing_is_a_notice_that_never_fails(
    pattern: str, code: str | None, tmp_path: Path
) -> None:
    path, out = tmp_path / "definitions.json", io.StringIO()
    definitions = DEFINITIONS | {"permissions": [ROW | {"write": "", "read": pattern}]}
    arguments = ("access", "findings", f"--definitions={path}", "--json")
    path.write_text(json.dumps(definitions))
    call_command(*arguments, stdout=out)
    assert "matches_nothing" not in out.getvalue()
    path.write_text(json.dumps(definitions | {"queues": [{"name": "orders", "vhost": "shop"}]}))
    call_command(*arguments, *(() if code == "mistyped" else ["--fail-on=notice"]), stdout=(out := io.StringIO()))
    assert [json.loads(line)["code"] for line in out.getvalue().splitlines()] == ([code] if code else [])


@given(
    st.recursive(
        st.none() | st.booleans() | st.sampled_from(["a", "User", "/", 1]),
        lambda inner: (
            st.lists(inner, max_size=3)
            | st.dictionaries(
                st.sampled_from(
                    [*SECTIONS, *ROW, "name", "kind", "spec", "rabbitmq_user", "tags", "<<", "rabbit_version"]
                ),
                inner,
            )
        ),
    )
)
def test_any_document_is_read_or_refused(document: object) -> None:
    try:
        file = read_permission_file(json.dumps(document).encode())
    except FileError:
        return
    assert file.definitions.vhosts or file.unresolved


def test_command_audits_a_list_without_a_vhost(tmp_path: Path) -> None:
    path, out, err = tmp_path / "list.json", io.StringIO(), io.StringIO()
    path.write_text(json.dumps([{"user": "billing", **PATTERNS}]))
    with pytest.raises(SystemExit, match="1"):
        call_command("access", "findings", f"--definitions={path}", "--fail-on=warning", stdout=out, stderr=err)
    assert out.getvalue() == f"Warning: billing in {UNNAMED}: read '/^orders/' is enclosed in slashes. Use '^orders'.\n"
    assert "Read 1 permission from a partial list. The file has no queues" in err.getvalue()
    with pytest.raises(CommandError, match="doesn't name every user and vhost"):
        call_command("access", "may", "billing", "shop", "connect", f"--definitions={path}")


@pytest.mark.gate
def test_responses_of_a_real_broker(place: BrokerSandbox) -> None:
    user, vhost = place.user("billing"), place.vhost("shop")
    place.permit(user, vhost, **PATTERNS)
    place.real.api("PUT", f"queues/{vhost}/orders", {"durable": True})
    place.real.api("PUT", f"topic-permissions/{vhost}/{user}", {"exchange": "amq.topic", "write": "a", "read": ""})

    def fetch(path: str) -> bytes:
        return json.dumps(place.real.api("GET", path)).encode()

    for path in ("definitions", "permissions", f"users/{user}/permissions", f"permissions/{vhost}/{user}"):
        assert PermissionRow(user, vhost, **PATTERNS) in read_permission_file(fetch(path)).definitions.permissions
    topics = read_permission_file(fetch("topic-permissions")).definitions.topic_permissions
    assert TopicRow(user, vhost, "amq.topic", "a", "") in topics
    for path, error in ((f"definitions/{vhost}", "export of one vhost"), ("users", "list of users")):
        with pytest.raises(FileError, match=error):
            read_permission_file(fetch(path))


@all_cases("empty", [",,,,", ";;;;", '"","","","",""', ", , , ,", ",,,,,,"])
def test_spreadsheets_empty_row_is_skipped(empty: str) -> None:
    text = "user,vhost,configure,write,read\nbilling,shop,^invoices$,^invoices$,^invoices$\n"
    assert read_permission_file(f"{text}{empty}\n".encode()) == read_permission_file(text.encode())
