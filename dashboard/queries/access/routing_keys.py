"""Questions that name no routing key: topic permissions may allow some keys and deny others."""

from __future__ import annotations

from brokers.rabbitmq.permissions.decision import Answer, decide
from brokers.rabbitmq.permissions.question import Question
from dashboard.queries.access.index import Index
from dashboard.queries.access.levels import Level, level


def some_keys(index: Index, question: Question) -> Answer | None:
    """Return why a user may do it with some routing keys alone; None where a key is named, or makes no difference."""
    publishes = question.operation == "basic.publish"
    if question.routing_key or not (publishes or question.operation.endswith("bind")):
        return None
    access, exchange = index.access, question.source or question.exchange
    declared = access.exchange(question.vhost, exchange)
    rows = access.topics.get((question.user, question.vhost), ())
    row = next((topic for topic in rows if topic.exchange == exchange), None)
    if row is None or declared is None or declared.type != "topic":
        return None
    limit = row.write if publishes else row.read
    if level(limit, access.engine) is Level.ALL:
        return None
    decision = decide(index.without_topics, question)
    only = f"routing keys that match {limit!r}" if limit else "an empty routing key"
    return Answer(True, (*decision.why, f"Only with {only}.")) if decision.allowed else None
