"""The shop's refunds, which are Protobuf messages."""

from collections.abc import Callable
from functools import cache
from typing import Final

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import Message

TYPE: Final = "shop.payments.Refund"
CONTENT_TYPE: Final = "application/x-protobuf"
_Field = descriptor_pb2.FieldDescriptorProto
_FIELDS: Final = {
    "order": _Field.TYPE_INT64,
    "amount_cents": _Field.TYPE_INT64,
    "region": _Field.TYPE_STRING,
    "email": _Field.TYPE_STRING,
}


def build_protobuf_descriptor_set() -> descriptor_pb2.FileDescriptorSet:
    """Build the Protobuf descriptor set for refund messages, without running protoc."""
    files = descriptor_pb2.FileDescriptorSet()
    package, _, name = TYPE.rpartition(".")
    refund = files.file.add(name="refund.proto", package=package, syntax="proto3").message_type.add(name=name)
    for number, (field, kind) in enumerate(_FIELDS.items(), 1):
        refund.field.add(name=field, number=number, type=kind, label=_Field.LABEL_OPTIONAL)
    return files


def encode_refund(order: int, amount_cents: int, region: str, email: str) -> bytes:
    return _get_refund_protobuf_class()(
        order=order, amount_cents=amount_cents, region=region, email=email
    ).SerializeToString()


@cache
def _get_refund_protobuf_class() -> Callable[..., Message]:
    pool = descriptor_pool.DescriptorPool()
    pool.Add(build_protobuf_descriptor_set().file[0])
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(TYPE))
