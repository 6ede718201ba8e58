"""Converts a broker's events and log messages into records of user activity."""

from collections.abc import Callable
from typing import Final

from brokers.access.usage import events
from brokers.access.usage.authors import AuthoredChange, hash_object_identity
from brokers.access.usage.channels import ChannelTracker, OpenChannel
from brokers.access.usage.events import Event, get_text_field, parse_pid
from brokers.access.usage.operations import UsageOperation
from brokers.access.usage.store import ActivityBatch, ActivityKey
from brokers.rabbitmq.libraries.client_names import normalize_client_name
from brokers.rabbitmq.libraries.generated_names import build_family_regex, build_regex_for_generated_name
from brokers.rabbitmq.management.channels import get_client_library
from brokers.rabbitmq.own_queues import TAP_CONNECTION_NAME, TAP_CONSUMER_TAG, is_tap_object
from brokers.registry.temporary_queues import is_temporary_queue

LISTENER_NAME: Final = "Warren: usage"
_REMEMBERED_QUEUES: Final = 5_000
_ACTOR: Final = "user_who_performed_action"
# The actor of what RabbitMQ does by itself, and of connections between its own components.
INTERNAL_USERS: Final = frozenset({"", "rmq-internal", "rmq-cli", "none"})
_FORWARDING: Final = {"queue": "x-dead-letter-exchange", "exchange": "alternate-exchange"}
# Routing key → the kind of subject, and the fields that name it.
_CHANGES: Final[dict[str, tuple[str, ...]]] = {
    **dict.fromkeys(("vhost.created", "vhost.deleted"), ("vhost", "name")),
    **dict.fromkeys(("user.created", "user.deleted", "user.tags.set"), ("user", "name")),
    **dict.fromkeys(("permission.created", "permission.deleted"), ("permissions", "vhost", "user")),
    **dict.fromkeys(("topic.permission.created", "topic.permission.deleted"), ("topic_permissions", "vhost", "user")),
    **dict.fromkeys(("vhost.limits.set", "vhost.limits.cleared"), ("vhost_limits", "vhost")),
    **dict.fromkeys(("user.limits.set", "user.limits.cleared"), ("user_limits", "username")),
    # RabbitMQ also sends policy.set for an operator policy.
    **dict.fromkeys(("policy.set", "policy.cleared", "operator.policy.cleared"), ("policy", "vhost", "name")),
}


def is_tap_connection(user: str, client: str, management_user: str) -> bool:
    """Return whether a connection is a live tap. Any client can choose the name, so the user must match too."""
    return client == TAP_CONNECTION_NAME and user == management_user


class EventInterpreter:
    """Converts broker events into records of user activity.

    The records are collected in `batch`. Events that show who changed a broker object are also collected in `changes`.
    The caller saves both attributes, and then calls `start_batch`.
    """

    def __init__(self, channels: ChannelTracker, management_user: str = "") -> None:
        self.channels = channels
        self._management_user = management_user
        self.batch = ActivityBatch()
        self.changes: dict[AuthoredChange, int] = {}

    def start_batch(self) -> None:
        """Clear the saved records. Remember the latest declarations, because other events have only a queue's name."""
        declared = list(self.batch.is_temporary.items())
        self.batch = ActivityBatch()
        self.batch.is_temporary.update(declared[-_REMEMBERED_QUEUES:])
        self.changes = {}

    def handle_event(self, routing_key: str, event: Event, at_ms: int) -> None:
        """Process an event from the amq.rabbitmq.event exchange."""
        if routing_key in _CHANGES:
            kind, *fields = _CHANGES[routing_key]
            self._record_author(routing_key, event, at_ms, kind, *(get_text_field(event, field) for field in fields))
        elif (handler := _HANDLERS.get(routing_key)) and not self._is_tap_operation(event):
            handler(self, routing_key, event, at_ms)

    def handle_log_message(self, body: bytes, at_ms: int) -> None:
        """Record a broker log message if it reports refused access, a consumer timeout or a failed sign-in."""
        if refusal := events.parse_access_refused_log_message(body):
            user, vhost, kind, name, operation = refusal
            self.batch.add(
                ActivityKey(user, vhost, UsageOperation.REFUSED, kind, name, detail=operation), at_ms, count=1
            )
        elif timeout := events.parse_consumer_timeout(body):
            user, vhost, name, timeout_ms = timeout
            key = ActivityKey(user, vhost, UsageOperation.TIMED_OUT, name=name, detail=str(timeout_ms))
            self.batch.add(key, at_ms, count=1)
        elif user_name := events.parse_failed_http_sign_in(body):
            self.batch.add(ActivityKey(user_name, "", UsageOperation.FAILED_SIGN_IN, name="HTTP"), at_ms, count=1)

    def on_connection_created(self, _: str, event: Event, at_ms: int) -> None:
        """Record a user's sign-in and the details of the client that connected."""
        properties = events.get_table_field(event, "client_properties")
        client = normalize_client_name(
            get_text_field(event, "user_provided_name") or properties.get("connection_name", "")
        )
        if pid := parse_pid(get_text_field(event, "pid")):
            self.channels.record_connection_opened(pid, get_text_field(event, "name"), client)
        user = get_text_field(event, "user")
        if user in INTERNAL_USERS or is_tap_connection(user, client, self._management_user):
            return
        vhost, host = get_text_field(event, "vhost"), events.parse_host(get_text_field(event, "peer_host"))
        protocol = events.normalize_protocol(event.get("protocol"))
        library = normalize_client_name(get_client_library(properties))
        key = ActivityKey(user, vhost, UsageOperation.CONNECT, name=protocol, client=client, detail=library)
        self.batch.add(key, at_ms, count=1, host=host)
        self.batch.add(ActivityKey(user, vhost, UsageOperation.SIGN_IN), at_ms, count=1, host=host)

    def on_connection_closed(self, _: str, event: Event, __: int) -> None:
        if pid := parse_pid(get_text_field(event, "pid")):
            self.channels.record_connection_closed(pid)

    def on_channel_created(self, _: str, event: Event, at_ms: int) -> None:
        """Remember which user opened a channel, so that its message counters can be attributed to that user."""
        pid, user = parse_pid(get_text_field(event, "pid")), get_text_field(event, "user")
        if pid and user not in INTERNAL_USERS:
            client = self.channels.get_client_label(parse_pid(get_text_field(event, "connection")))
            if client != LISTENER_NAME and not is_tap_connection(user, client, self._management_user):
                channel = OpenChannel(user, get_text_field(event, "vhost"), client, at_ms)
                self.channels.record_channel_opened(pid, channel)

    def on_channel_closed(self, _: str, event: Event, at_ms: int) -> None:
        """Mark a channel as closed, so that its counters are read one last time."""
        if pid := parse_pid(get_text_field(event, "pid")):
            self.channels.record_channel_closed(pid, at_ms)

    def on_consumer_event(self, _: str, event: Event, at_ms: int) -> None:
        """A deleted consumer counts too, in case Warren missed its creation."""
        self._record_operation(event, UsageOperation.CONSUME, "queue", get_text_field(event, "queue"), at_ms)

    def on_sign_in_failed(self, _: str, event: Event, at_ms: int) -> None:
        if user := get_text_field(event, "name"):
            key = ActivityKey(
                user, "", UsageOperation.FAILED_SIGN_IN, name=events.normalize_protocol(event.get("protocol"))
            )
            self.batch.add(key, at_ms, count=1, host=events.parse_host(get_text_field(event, "peer_host")))

    def on_object_event(self, routing_key: str, event: Event, at_ms: int) -> None:
        kind, name = routing_key.partition(".")[0], get_text_field(event, "name")
        if kind == "exchange" and (not name or name.startswith("amq.")):
            return  # These exchanges are created and deleted with their vhost.
        created = routing_key.endswith(".created")
        vhost = get_text_field(event, "vhost")
        is_temporary = kind == "queue" and is_temporary_queue(name, events.parse_queue_lifetime(event))
        if kind == "queue" and created:
            self.batch.is_temporary[vhost, name] = is_temporary
        self._record_operation(event, UsageOperation.DECLARE if created else UsageOperation.DELETE, kind, name, at_ms)
        if (target := events.get_table_field(event, "arguments").get(_FORWARDING[kind])) is not None:
            self._record_operation(event, UsageOperation.FORWARD_FROM, kind, name, at_ms)
            self._record_operation(event, UsageOperation.FORWARD_TO, "exchange", target, at_ms)
        # A deletion doesn't show whether the queue was temporary. RabbitMQ deletes those itself.
        cleaned_up = get_text_field(event, _ACTOR) in INTERNAL_USERS and build_family_regex(name)
        if not (is_temporary or cleaned_up):
            self._record_author(routing_key, event, at_ms, kind, vhost, name)

    def on_binding_event(self, routing_key: str, event: Event, at_ms: int) -> None:
        source, vhost = get_text_field(event, "source_name"), get_text_field(event, "vhost")
        if not source:
            return  # Every queue is bound to the default exchange implicitly.
        kind, destination = get_text_field(event, "destination_kind"), get_text_field(event, "destination_name")
        self._record_operation(event, UsageOperation.BIND_FROM, "exchange", source, at_ms)
        self._record_operation(event, UsageOperation.BIND_TO, kind, destination, at_ms)
        is_temporary = kind == "queue" and self.batch.is_temporary.get((vhost, destination))
        if not is_temporary and not build_regex_for_generated_name(destination):
            self._record_author(routing_key, event, at_ms, "binding", vhost, source, destination)

    def _is_tap_operation(self, event: Event) -> bool:
        """Return whether the management user declared, bound, consumed or deleted something for a live tap."""
        if get_text_field(event, _ACTOR) != self._management_user:
            return False
        names = (get_text_field(event, field) for field in ("name", "destination_name"))
        return get_text_field(event, "consumer_tag") == TAP_CONSUMER_TAG or any(map(is_tap_object, names))

    def _record_operation(self, event: Event, operation: UsageOperation, kind: str, name: str, at_ms: int) -> None:
        if (user := get_text_field(event, _ACTOR)) not in INTERNAL_USERS:
            key = ActivityKey(user, get_text_field(event, "vhost"), operation, kind, name or "amq.default")
            self.batch.add(key, at_ms, count=1)

    def _record_author(self, routing_key: str, event: Event, at_ms: int, *subject: str) -> None:
        if author := get_text_field(event, _ACTOR)[:255]:
            deleted = routing_key.endswith((".deleted", ".cleared"))
            self.changes[AuthoredChange(hash_object_identity(*subject), deleted, author)] = at_ms


_HANDLERS: Final[dict[str, Callable[[EventInterpreter, str, Event, int], None]]] = {
    "connection.created": EventInterpreter.on_connection_created,
    "connection.closed": EventInterpreter.on_connection_closed,
    "channel.created": EventInterpreter.on_channel_created,
    "channel.closed": EventInterpreter.on_channel_closed,
    "user.authentication.failure": EventInterpreter.on_sign_in_failed,
    **dict.fromkeys(("consumer.created", "consumer.deleted"), EventInterpreter.on_consumer_event),
    **dict.fromkeys(
        ("queue.created", "queue.deleted", "exchange.created", "exchange.deleted"), EventInterpreter.on_object_event
    ),
    **dict.fromkeys(("binding.created", "binding.deleted"), EventInterpreter.on_binding_event),
}
# The listener binds only these. Other events, such as parameter.set, can contain passwords.
ROUTING_KEYS: Final = (*_HANDLERS, *_CHANGES)
