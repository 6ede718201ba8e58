"""Finds the streams that are partitions of a super stream."""

from brokers.polling.definitions.fetch import BrokerDefinitions
from brokers.registry.slots import ObjectName


def map_partitions_to_super_streams(declared: BrokerDefinitions) -> dict[ObjectName, str]:
    streams = {ObjectName(queue.vhost, queue.name) for queue in declared.queues or () if queue.type == "stream"}
    if not streams:
        return {}
    if declared.bindings is not None:
        return {
            ObjectName(one.vhost, one.destination): one.source
            for one in declared.bindings
            if "x-stream-partition-order" in one.declared_arguments and (one.vhost, one.destination) in streams
        }
    # A large broker's bindings aren't listed. RabbitMQ names a partition SUPER_STREAM-KEY, and the longest match wins.
    marked = {(one.vhost, one.name) for one in declared.exchanges or () if one.declared_arguments.get("x-super-stream")}
    return {
        stream: stream.name[:end]
        for stream in streams
        for end, character in enumerate(stream.name)
        if character == "-" and (stream.vhost, stream.name[:end]) in marked
    }
