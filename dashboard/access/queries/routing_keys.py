"""Detects when topic permissions restrict an operation to certain routing keys."""

from brokers.access.analysis.index import PermissionIndex
from brokers.access.analysis.levels import MatchLevel, classify_permission_regex
from brokers.rabbitmq.permissions.decision import AccessDecision, decide_access
from brokers.rabbitmq.permissions.question import Question


def check_routing_key_restriction(index: PermissionIndex, question: Question) -> AccessDecision | None:
    """If `question` has no routing key and only some keys are allowed, return an "allowed" decision that says so."""
    publishes = question.operation == "basic.publish"
    if question.routing_key or not (publishes or question.operation.endswith("bind")):
        return None
    access, exchange = index.access, question.source or question.exchange
    declared = access.get_exchange(question.vhost, exchange)
    rows = access.topics.get((question.user, question.vhost), ())
    row = next((topic for topic in rows if topic.exchange == exchange), None)
    if row is None or declared is None or declared.type != "topic":
        return None
    limit = row.write if publishes else row.read
    if classify_permission_regex(limit, access.engine) is MatchLevel.ALL:
        return None
    decision = decide_access(index.access_without_topic_permissions, question)
    only = f"routing keys that match {limit!r}" if limit else "an empty routing key"
    return AccessDecision(True, (*decision.why, f"Only with {only}.")) if decision.allowed else None
