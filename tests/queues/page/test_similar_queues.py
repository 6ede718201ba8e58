"""Suggesting similar names for a queue that does not exist."""

from hypothesis import given
from hypothesis import strategies as st

from dashboard.queues.queries.similar_queues import SHOWN, find_closest_names

NAMES = [("shop", "payments.capture"), ("shop", "payments.refund"), ("mail", "payments.capture"), ("shop", "orders")]


def test_suggestions_correct_typos_and_case() -> None:
    assert find_closest_names(NAMES, "mail", "payment.captur")[:2] == [
        ("mail", "payments.capture"),
        ("shop", "payments.capture"),
    ]
    assert find_closest_names(NAMES, "shop", "PAYMENTS.CAPTURE")[0] == ("shop", "payments.capture")
    assert find_closest_names(NAMES, "shop", "zzz") == []


@given(
    st.lists(st.tuples(st.text(max_size=40), st.text(max_size=40)), max_size=30),
    st.text(max_size=300),
    st.text(max_size=300),
)
def test_suggestions_are_limited_and_come_from_existing_names(
    names: list[tuple[str, str]], vhost: str, name: str
) -> None:
    found = find_closest_names(names, vhost, name)
    assert len(found) <= SHOWN
    assert set(found) <= set(names)
    if any(other.casefold() == name.casefold() for _, other in names):
        assert found[0][1].casefold()[:300] == name.casefold()[:300]
