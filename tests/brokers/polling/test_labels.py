"""Tests for mapping Prometheus labels to object names and slots."""

from hypothesis import given
from hypothesis import strategies as st

from brokers.metrics.series.metrics import Kind
from brokers.polling.snapshot.labels import LabelCache, parse_object_name
from brokers.registry.slots import KnownObject, ObjectIndex, ObjectName

# NUL is replaced with U+FFFD for the database; see tests/brokers/rabbitmq/test_decoding.py.
NAMES = st.text(st.characters(blacklist_categories=["Cs"], blacklist_characters="\0"), min_size=0, max_size=60)


def escape_label(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


@given(NAMES, NAMES, NAMES)
def test_escaped_names_are_parsed(vhost: str, exchange: str, queue: str) -> None:
    raw = f'vhost="{escape_label(vhost)}",exchange="{escape_label(exchange)}",queue="{escape_label(queue)}"'.encode()
    assert parse_object_name(raw, Kind.QUEUE) == ObjectName(vhost, queue)


@given(NAMES.filter(lambda name: '",' not in name), NAMES.filter(lambda name: '",' not in name))
def test_unescaped_names_from_old_brokers_are_parsed(vhost: str, queue: str) -> None:
    raw = f'vhost="{vhost}",queue="{queue}"'.encode()
    assert parse_object_name(raw, Kind.QUEUE, escaped=False) == ObjectName(vhost, queue)


def test_invalid_escaping_falls_back_to_raw_parsing() -> None:
    raw = 'vhost="/",queue="a"b\\c/<script>%\u202e"'.encode()
    assert parse_object_name(raw, Kind.QUEUE) == ObjectName("/", 'a"b\\c/<script>%\u202e')


def test_default_exchange_name_is_parsed() -> None:
    assert parse_object_name(b'vhost="/",exchange=""', Kind.EXCHANGE) == ObjectName("/", "")


def test_object_name_is_none_if_its_label_is_missing() -> None:
    assert parse_object_name(b"", Kind.QUEUE) is None
    assert parse_object_name(b'protocol="amqp091"', Kind.QUEUE) is None
    assert parse_object_name(b'vhost="/"', Kind.QUEUE) is None


def make_directory(*names: str) -> ObjectIndex:
    found = ObjectIndex(1)
    found.by_slot["queue"] = {slot: KnownObject(slot, "/", name, b"{}", 0, None) for slot, name in enumerate(names)}
    found.by_name["queue"] = {ObjectName("/", name): slot for slot, name in enumerate(names)}
    return found


def test_prometheus_labels_are_resolved_to_queue_ids() -> None:
    cache = LabelCache(make_directory("a", "b"))
    labels = [b'vhost="/",queue="b"', b'vhost="/",queue="new"', b"nonsense"]
    assert cache.find_unregistered_objects(Kind.QUEUE, labels) == {ObjectName("/", "new")}
    assert cache.resolve_slots(Kind.QUEUE, labels).tolist() == [1, -1, -1]


def test_labels_are_still_resolved_after_eviction_from_the_cache() -> None:
    cache = LabelCache(make_directory("a", "b"), limit=2)
    old = [b'vhost="/",exchange="x%d",queue="a"' % number for number in range(5)]
    cache.find_unregistered_objects(Kind.QUEUE, old)
    cache.find_unregistered_objects(Kind.QUEUE, [b'vhost="/",queue="b"'])
    assert cache.resolve_slots(Kind.QUEUE, [*old, b'vhost="/",queue="b"']).tolist() == [0, 0, 0, 0, 0, 1]
