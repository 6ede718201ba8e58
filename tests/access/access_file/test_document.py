"""Access files keep every name and pattern, and bad files get a clear error."""

import json

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from brokers.access.access_file.document import MAX_BYTES, AccessFile, dump_access_file, read_access_file
from brokers.access.records import Key, RecordKind
from brokers.core.text_encoding import FileError

AWKWARD = (
    *("no", "No", "404", "010", "1e3", "1:30", "null", "~", "/", "<<", "=", "*", "&a", "!a", "- a", "a: b", "a #b"),
    *("{username}", "2024-13-45", " a ", "\u00a0a", "büro", "注文", "🐇", "a\nb", "a\u2028b", "\x85", "\x1b[2J"),
    *("\u202eab", "\ufeff", "\U000e0041", "\\x41", "'\"", "n" * 255),
)
NAMES = st.sampled_from(AWKWARD) | st.text(st.characters(codec="utf-8", min_codepoint=1), min_size=1, max_size=8)
EXAMPLE = """\
users:
  billing:
    tags:
    - management
    without_password: true
    limits:
      max-connections: 10
vhosts:
  /: {}
  shop:
    limits:
      max-queues: 0
    permissions:
      billing:
        configure: ''
        write: ^amq\\.topic$
        read: .*
    topic_permissions:
      billing:
        amq.topic:
          write: ^{username}[.]
          read: ''
"""


def test_export_is_stable_whatever_the_brokers_order():
    file = read_access_file(EXAMPLE.encode())
    assert dump_access_file(file) == EXAMPLE
    assert dump_access_file(AccessFile(dict(reversed(file.records.items())), file.passwordless)) == EXAMPLE


def check_round_trip(user, vhost, pattern):
    records = {
        Key(RecordKind.USER, user): {"tags": ["no"]},
        Key(RecordKind.VHOST, vhost=vhost): {},
        Key(RecordKind.PERMISSIONS, user, vhost): {"configure": "", "write": pattern, "read": pattern},
        Key(RecordKind.TOPIC_PERMISSIONS, user, vhost, pattern): {"write": pattern, "read": ""},
    }
    file = AccessFile(records, frozenset({user}))
    text = dump_access_file(file)
    assert read_access_file(text.encode()) == file
    assert text.replace("\n", "").isprintable()
    # Other tools read the same names, and can convert the file to JSON.
    assert read_access_file(json.dumps(yaml.safe_load(text), indent="\t").encode()) == file


def test_awkward_names_survive_an_export():
    for name in AWKWARD:
        check_round_trip(name, name, name)


@given(NAMES, NAMES, NAMES)
def test_any_name_survives_an_export(user, vhost, pattern):
    check_round_trip(user, vhost, pattern)


def test_unquoted_names_are_text_and_case_matters():
    file = read_access_file(b"users:\n  no:\n  No:\n  404: {tags: [on]}\n  010:\n  null:\nvhosts:\n  1.10:\n")
    assert {key.user or key.vhost for key in file.records} == {"no", "No", "404", "010", "null", "1.10"}
    assert file.records[Key(RecordKind.USER, "404")] == {"tags": ["on"]}


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_windows_files_are_read(encoding):
    assert read_access_file(EXAMPLE.replace("\n", "\r\n").encode(encoding)) == read_access_file(EXAMPLE.encode())


def test_settings_without_effect_are_not_exported():
    records = {
        Key(RecordKind.VHOST, vhost="shop"): {"description": "Orders"},
        Key(RecordKind.VHOST_LIMITS, vhost="shop"): {"max-queues": -1},
        Key(RecordKind.TOPIC_PERMISSIONS, "app", "shop", ""): {"write": "", "read": ""},
    }
    assert dump_access_file(AccessFile(records)) == "users: {}\nvhosts:\n  shop: {}\n"


ROW = "vhosts:\n  shop:\n    permissions:\n      app:\n        configure: a\n        write: a\n"
ERRORS = {
    "": "has no `users` or `vhosts`",
    "- name: Backlog": "has no `users` or `vhosts`",
    "users: {a: {}, a: {}}": 'line 1, column 16: duplicate key "a"',
    "users:\n  a: {password: hunter2}": "users › a › password: Unknown field.",
    "users:\n  a: {password: *hunter2}": "Put quotes around text",
    "users:\n  a: {limits: {max-queues: 1}}": "max-queues: Must be one of",
    "users:\n  a: {limits: {max-channels: 1.000}}": "users › a › limits › max-channels: ",
    "users:\n  a: {limits: {max-channels: }}": "users › a › limits › max-channels: ",
    '{"users": {"a": {"limits": {"max-channels": true}}}}': "users › a › limits › max-channels: ",
    '{"users": [{"name": "a", "password_hash": "hunter2"}]}': "users: Enter a mapping",
    "users:\n  {{ name }}:": "begins with {",
    "users: " + "[" * 5_000: "nested too deeply",
    "users: [" + "a," * 250_001 + "]": "more than 250,000 lines and list items",
    ROW: "vhosts › shop › permissions › app › read: Required.",
    f"{ROW}        read:": "read: Enter text.",
    f"{ROW}        read: null": "read: Enter text.",
    f"{ROW}        read: !private": "line 7, column 15: aliases are not supported. Put quotes",
    f"{ROW}        read: &a b": "Put quotes",
    f'{ROW}        read: "a\\.b"': "invalid escape",
}


def test_bad_files_name_the_place_but_no_value():
    for text, expected in ERRORS.items():
        with pytest.raises(FileError) as raised:
            read_access_file(text.encode())
        assert expected in str(raised.value), text[:100]
        assert "hunter2" not in str(raised.value)


def test_oversized_file_is_refused():
    with pytest.raises(FileError, match="larger than 4 MB"):
        read_access_file(b"#" * (MAX_BYTES + 1))
