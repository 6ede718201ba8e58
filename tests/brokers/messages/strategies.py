"""Hypothesis strategies for AMQP field tables and properties, with duplicate names and nesting."""

import math
import struct

from hypothesis import settings
from hypothesis import strategies as st

from brokers.rabbitmq.amqp.fields import Decimal, Field
from brokers.rabbitmq.amqp.properties import Properties

# The same examples each time.
seeded = settings(derandomize=True)


def _integers(tag: str, least: int, most: int) -> st.SearchStrategy[Field]:
    return st.integers(least, most).map(lambda value: Field(tag, value))


def _float32(bits: int) -> Field:
    value = struct.unpack(">f", struct.pack(">I", bits))[0]
    return Field("f", value)


scalars_without_floats = st.one_of(
    st.booleans().map(lambda value: Field("t", value)),
    _integers("b", -(2**7), 2**7 - 1),
    _integers("B", 0, 2**8 - 1),
    _integers("s", -(2**15), 2**15 - 1),
    _integers("u", 0, 2**16 - 1),
    _integers("I", -(2**31), 2**31 - 1),
    _integers("i", 0, 2**32 - 1),
    _integers("l", -(2**63), 2**63 - 1),
    _integers("L", -(2**63), 2**63 - 1),
    _integers("T", 0, 2**64 - 1),
    st.builds(lambda scale, digits: Field("D", Decimal(scale, digits)), st.integers(0, 255), st.integers(0, 2**32 - 1)),
    st.binary(max_size=20).map(lambda value: Field("S", value)),
    st.text(max_size=20).map(lambda value: Field("S", value.encode())),
    st.binary(max_size=20).map(lambda value: Field("x", value)),
    st.just(Field("V", None)),
)
floats = st.floats().map(lambda value: Field("d", value)) | st.integers(0, 2**32 - 1).map(_float32)
scalars = scalars_without_floats | floats
names = st.one_of(st.sampled_from([b"x-try", b"CC", "größe".encode()]), st.binary(max_size=8))


def _tables(fields: st.SearchStrategy[Field]) -> st.SearchStrategy[tuple[tuple[bytes, Field], ...]]:
    return st.lists(st.tuples(names, fields), max_size=5).map(tuple)


def _nested(scalars: st.SearchStrategy[Field]) -> st.SearchStrategy[Field]:
    return st.recursive(
        scalars,
        lambda inner: st.one_of(
            _tables(inner).map(lambda table: Field("F", table)),
            st.lists(inner, max_size=4).map(lambda members: Field("A", tuple(members))),
        ),
        max_leaves=8,
    )


fields = _nested(scalars)
tables = _tables(fields)


def _properties(tables: st.SearchStrategy[tuple[tuple[bytes, Field], ...]]) -> st.SearchStrategy[Properties]:
    short = st.none() | st.binary(max_size=30)
    return st.builds(
        Properties,
        content_type=short,
        content_encoding=short,
        headers=st.none() | tables,
        delivery_mode=st.none() | st.integers(0, 255),
        priority=st.none() | st.integers(0, 255),
        correlation_id=short,
        reply_to=short,
        expiration=short,
        message_id=short,
        timestamp=st.none() | st.integers(0, 2**64 - 1),
        type=short,
        user_id=short,
        app_id=short,
        cluster_id=short,
    )


properties = _properties(tables)
# RabbitMQ rejects NaN and infinity, so queued messages never contain them.
finite_properties = _properties(
    _tables(_nested(scalars_without_floats | floats.filter(lambda field: math.isfinite(field.value))))
)
