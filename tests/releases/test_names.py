"""The baseline release's public names and defaults are all still there, except for the intended breaks."""

import argparse

import pytest

from tests.releases.breaks import BREAKS
from tests.releases.catalog import read_names
from tests.releases.compatibility import check_names
from tests.releases.names import INTERFACES, list_arguments
from tests.releases.schemas import flatten_input

RECORDED = read_names()


@pytest.mark.parametrize(
    "interface", [pytest.param(name, marks=pytest.mark.django_db) if name == "metrics" else name for name in RECORDED]
)
def test_names_differ_only_by_intended_breaks(interface: str) -> None:
    errors = list(check_names(interface, RECORDED[interface], set(INTERFACES[interface]()), BREAKS))
    assert not errors, "\n".join(errors)


def test_the_main_interfaces_are_recorded_with_their_defaults() -> None:
    assert all(RECORDED.values())
    for interface in ("api", "commands", "mcp"):
        assert any(" default " in line for line in RECORDED[interface]), interface


def test_each_optional_field_has_a_default_line() -> None:
    fields = {"queue": {"type": "string"}, "undo": {"type": "boolean", "default": True}, "rate": {"type": "integer"}}
    lines = flatten_input("replay", {"properties": fields, "required": ["queue"]})
    assert [line for line in lines if " default " in line] == ["replay default undo: True", "replay default rate: None"]


def test_each_optional_argument_has_a_default_line() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("queue")
    parser.add_argument("file", nargs="?", default="-")
    parser.add_argument("--user", required=True)
    parser.add_argument("-r", "--rate", default=50)
    assert [line for line in list_arguments("replay", parser, {"--help"}) if " default " in line] == [
        "replay default argument 2: '-'",
        "replay default -r: 50",
        "replay default --rate: 50",
    ]
