"""Whether letters fit into the queues that they would reach: a full queue drops others to take them."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable

from brokers.messages.queue_limits import limits_of, refusal
from brokers.rabbitmq.errors import ForbiddenError, NotFoundError
from brokers.rabbitmq.management import Management
from brokers.rabbitmq.structs import Queue

# So many queues with a limit are asked for.
_ASKED_AT_MOST = 20


def overfull(management: Management, vhost: str, reached: Iterable[tuple[Queue, int]], size: float) -> tuple[str, ...]:
    """Return a sentence for each queue that would drop messages to take so many letters, of `size` bytes each.

    Raises BrokerError.
    """
    more: Counter[str] = Counter()
    for queue, count in reached:
        if queue.type != "stream" and (queue.declared or queue.policy or queue.operator_policy):
            more[queue.name] += count
    sentences = []
    for name, count in more.most_common(_ASKED_AT_MOST):
        try:
            record = management.queue(vhost, name)
        except (ForbiddenError, NotFoundError):
            continue
        limits = limits_of(record)
        # A queue that is seconds old tells no figures yet.
        current = {"max-length": record.messages or 0, "max-length-bytes": record.message_bytes or 0}
        sentence = refusal(name, limits, current, {"max-length": count, "max-length-bytes": math.ceil(count * size)})
        sentences += [sentence] if sentence else []
    return tuple(sentences)
