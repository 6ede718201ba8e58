"""Row keys are unique, stable across processes, and don't reveal the number of objects."""

from hypothesis import given
from hypothesis import strategies as st

from dashboard.common.metrics.cell_keys import build_queue_key, build_vhost_key, obfuscate_object_id

slots = st.integers(0, 2**32 - 1)


@given(st.sets(slots, max_size=40))
def test_obfuscated_object_ids_are_unique(some: set[int]) -> None:
    numbers = {obfuscate_object_id("q", 3, slot) for slot in some}
    assert len(numbers) == len(some)
    assert all(0 <= number < 2**32 for number in numbers)


def test_obfuscated_ids_do_not_reveal_the_order_of_objects() -> None:
    numbers = [obfuscate_object_id("q", 3, slot) for slot in range(1000)]
    assert numbers != sorted(numbers)
    assert max(numbers) > 2**31
    assert len(set(numbers)) == 1000
    assert obfuscate_object_id("q", 4, 7) != obfuscate_object_id("q", 3, 7) != obfuscate_object_id("v", 3, 7)


def test_key_includes_the_object_type_and_broker() -> None:
    assert build_queue_key(3, 7) == f"q.3.{obfuscate_object_id('q', 3, 7)}"
    assert build_vhost_key(3, 7) == f"v.3.{obfuscate_object_id('v', 3, 7)}"
