"""Tests that text search matches JSON copied from a formatted body."""

import json

from brokers.messages.content.text_search import build_search_variants
from tests.support.cases import all_cases

ORDER = {"order": {"id": 8841, "lines": [1, 2]}, "note": "a, b"}


@all_cases("body", [json.dumps(ORDER), json.dumps(ORDER, separators=(",", ":")), json.dumps(ORDER, indent=2)])
def test_search_for_formatted_json_matches_the_raw_body(body):
    shown = json.dumps(ORDER, indent=2)
    for copied in ('"id": 8841', '"id": 8841,\n    "lines": [', shown[4:40]):
        assert any(form in body.encode() for form in build_search_variants(copied)), copied


def test_plain_text_is_searched_unchanged():
    assert build_search_variants("a,  b") == (b"a,  b",)
