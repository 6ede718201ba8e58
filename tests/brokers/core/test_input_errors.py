"""Errors about files and request bodies use Warren's words, never a parser's."""

import re
from typing import Annotated, Any, Literal, get_args

import msgspec
import pytest
from django.core.management import CommandError, call_command
from hypothesis import given
from hypothesis import strategies as st
from pydantic import Field, TypeAdapter, ValidationError
from pydantic_core import ErrorType

from brokers.access.plans.edits import EditError, parse_edits
from brokers.alerts.files.rules_file import RulesFileError, read_rules
from brokers.core.text.field_errors import describe_msgspec_error, describe_pydantic_error
from tests.support.builders import make_broker
from tests.support.cases import all_cases

PARSER_WORDS = re.compile(
    r"token|scanning|parsing|expected ['<`]|<block|found |constructor|Input should|Expected |\$\."
)


@all_cases(
    ("text", "error"),
    [
        ("- name: a\n\tmeasure: ready", "line 2, column 1: use spaces instead of tabs."),
        ("- name:\ta", "line 1, column 8: use spaces instead of tabs."),
        ("```yaml\n- name: a\n```", "line 1, column 1: remove the Markdown code fence"),
        ("Here are the rules:\n\n```\n- name: a\n```", "line 3, column 1: remove the Markdown code fence"),
        ('- name: "a\n  above: 1', "line 1, column 9: missing closing quote."),
        ('- name: "a\\.b"', "invalid escape"),
        ("- name: a: b", "line 1, column 10: unexpected colon"),
        ("- name: a\n measure: ready", "line 2, column 2: wrong indentation"),
        ("- name: a\n  measure:ready\n  above: 1", "line 2, column 3: missing colon and space"),
        ("- name: @team", "put quotes around text that begins with @"),
        ("- name: !a b", "Line 1: put quotes around text that begins with !"),
        ("- name: a\n  above: >500", "put quotes around text that begins with >"),
        ("- name: {{ name }}", "unfilled template placeholder"),
        ("- name: a\n---\n- name: b", "several documents"),
    ],
)
def test_invalid_yaml_is_explained(text: str, error: str) -> None:
    with pytest.raises(RulesFileError, match=re.escape(error)):
        read_rules(text.encode())


@given(st.lists(st.sampled_from(["name", "a", ": ", "- ", "\n", "  ", *"\t'\"[]{},*&!|>%@`?#\\", "---", "<<"])))
def test_no_yaml_error_has_a_parsers_words(parts: list[str]) -> None:
    try:
        read_rules("".join(parts).encode())
    except RulesFileError as error:
        message = str(error)
    else:
        message = ""
    assert not PARSER_WORDS.search(message)


@all_cases(
    ("fields", "error"),
    [
        ({"limits": {"max-connections": "5"}}, "Edit 1: limits: Enter a whole number, without quotes."),
        ({"tags": "monitoring"}, "Edit 1: tags: Enter a list."),
        ({"tags": ["a", 1]}, "Edit 1: tags, entry 2: Enter text."),
        ({"vhost": 5}, "Edit 1: vhost: Enter text or a list."),
        ({"usr": "a"}, "Edit 1: usr: Unknown field."),
    ],
)
def test_invalid_edit_names_its_field(fields: dict[str, Any], error: str) -> None:
    with pytest.raises(EditError) as refused:
        parse_edits([{"operation": "set_user_limits", **fields}])
    assert str(refused.value) == error


@all_cases(
    ("shape", "value", "message"),
    [
        (Annotated[int, msgspec.Meta(ge=1)], 0, "Must be at least 1."),
        (Annotated[str, msgspec.Meta(max_length=2)], "abc", "Must have at most 2 characters."),
        (Literal["a"], "secret", "Invalid value."),
        (dict[str, int], [], "Enter a JSON object."),
    ],
)
def test_msgspec_error_is_explained(shape: Any, value: Any, message: str) -> None:
    with pytest.raises(msgspec.ValidationError) as refused:
        msgspec.convert(value, shape)
    assert describe_msgspec_error(refused.value) == message


@all_cases(
    ("shape", "value", "message"),
    [
        (Annotated[list[int], Field(min_length=1)], [], "Must have at least 1 item."),
        (Annotated[float, Field(lt=10_000)], 1e6, "Must be less than 10,000."),
        (tuple[str, ...], "a", "Enter a list."),
        (Literal["a", "b"], "c", "Must be one of: 'a' or 'b'."),
    ],
)
def test_pydantic_error_is_explained(shape: Any, value: Any, message: str) -> None:
    with pytest.raises(ValidationError) as refused:
        TypeAdapter(shape).validate_python(value)
    assert describe_pydantic_error(refused.value.errors()[0]) == message


def test_no_pydantic_error_type_falls_back_to_its_own_text() -> None:
    names = ("pattern", "expected", "expected_tags", "ge", "le", "gt", "lt", "max_length", "min_length", "error")
    for kind in get_args(ErrorType):
        error = {"type": kind, "msg": "Input should be", "ctx": dict.fromkeys(names, "x")}
        assert not PARSER_WORDS.search(describe_pydantic_error(error))


@pytest.mark.django_db
def test_oversized_plan_is_refused_unread(tmp_path) -> None:
    path = tmp_path / "plan.json"
    with path.open("wb") as file:
        file.truncate(100_000_000)
    with pytest.raises(CommandError, match="larger than 10 MB"):
        call_command("access", "apply", make_broker().name, str(path))
