"""The headings that tell failure groups apart."""

from brokers.messages.index.index import GroupSummary

REJECTED = "Rejected by a consumer"


def build_heading(name=REJECTED, reason="rejected", **fields):
    return GroupSummary(name, name, reason=reason, **fields).heading


def test_group_without_an_error_is_named_by_its_source_and_type():
    assert build_heading(source_queue="billing") == "Rejected in billing"
    assert build_heading(source_queue="billing", message_type="Refund") == "Rejected in billing · Refund"
    assert build_heading("Expired (TTL)", "expired", source_queue="mail") == "Expired (TTL) in mail"
    assert build_heading() == REJECTED


def test_group_with_an_error_keeps_its_name():
    assert build_heading("Timeout", exception="net.Timeout", source_queue="billing") == "Timeout"
    assert build_heading("no stock", message="no stock", source_queue="billing") == "no stock"
