"""Idempotent management API requests that change users, vhosts, permissions and limits."""

import secrets
import string
from http import HTTPStatus
from typing import Any, Final

import msgspec

from brokers.access.plans.steps import PlannedChange, explain_topic_permission_conflict
from brokers.access.records import Key, RecordKind, Value
from brokers.rabbitmq.errors import ErrorKind, ResponseError, quote_name
from brokers.rabbitmq.http import response_errors
from brokers.rabbitmq.http.client import BrokerResponse, Client
from brokers.rabbitmq.http.session import Limits
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.urls import build_api_url

# About 160 bits. Unambiguous alphanumeric characters are safe in any shell, URL or file.
_LETTERS: Final = "".join(sorted({*string.ascii_letters, *string.digits} - set("0O1lI")))
_LONG: Final = 28
# RabbitMQ responds once a new vhost is running on all nodes, which takes at most 45 s (see rabbit_vhost).
_PATIENT: Final = Limits(connect=2.5, read=55.0, total=60.0)


class _StoredPassword(msgspec.Struct, frozen=True):
    """A user's existing password hash, which an update must send back. Warren never saves the hash."""

    password_hash: str | None = None
    hashing_algorithm: str | None = None

    def __repr__(self) -> str:
        return "_StoredPassword(…)"


class _TopicPermission(msgspec.Struct, frozen=True):
    exchange: str


def generate_password() -> str:
    return "".join(secrets.choice(_LETTERS) for _ in range(_LONG))


def execute_step(client: Client, step: PlannedChange, now: Value | None, password: str | None) -> None:
    """Apply one change. `now` is the broker's current value, and `password` a new password. Raises BrokerError."""
    calls = _AccessWriter(client)
    key, before, after = step.key, now or {}, step.change.after
    match key.kind:
        case RecordKind.VHOST:
            calls.write_vhost(key.vhost, after)
        case RecordKind.USER:
            calls.write_user(key.user, after, password, is_new=now is None)
        case RecordKind.PERMISSIONS:
            calls.put_or_delete(["permissions", key.vhost, key.user], after)
        case RecordKind.TOPIC_PERMISSIONS:
            calls.write_topic_permissions(key, after)
        case RecordKind.USER_LIMITS:
            calls.write_limits(["user-limits", key.user], before, after or {})
        case RecordKind.VHOST_LIMITS:
            calls.write_limits(["vhost-limits", key.vhost], before, after or {})


class _AccessWriter:
    def __init__(self, client: Client) -> None:
        self.client = client
        self.api = Management(client.endpoint, client=client)

    def put_or_delete(self, segments: list[str], body: Value | None, limits: Limits | None = None) -> None:
        """PUT the body, or DELETE if the body is None. A 404 response to DELETE counts as success."""
        answer = self._send_request(segments, body, limits)
        if answer.status >= 300 and not (body is None and answer.status == HTTPStatus.NOT_FOUND):
            if "/" in "".join(segments):
                self.api.raise_if_proxy_mishandles_slashes(answer)
            raise response_errors.build_status_error(answer, self.client.endpoint, missing_tag="administrator")

    def write_vhost(self, name: str, after: Value | None) -> None:
        body = None if after is None else {**after, "tags": ",".join(after.get("tags", ()))}
        if body and "default_queue_type" in body:
            # RabbitMQ 3.10 only accepts this spelling.
            body["defaultqueuetype"] = body["default_queue_type"]
        self.put_or_delete(["vhosts", name], body, _PATIENT)

    def write_user(self, name: str, after: Value | None, password: str | None, *, is_new: bool) -> None:
        """Create, update or delete a user. An update resends the hash, or RabbitMQ would clear the password."""
        if after is None:
            self.put_or_delete(["users", name], None)
            return
        tags = ",".join(after["tags"])
        if password is not None:
            self._put_user(name, {"password": password, "tags": tags}, password)
            return
        if is_new:
            # An empty hash disables password authentication.
            self._put_user(name, {"password_hash": "", "tags": tags}, "")
            return
        answer = self.api.get(["users", name])
        if answer.status != HTTPStatus.OK:
            raise response_errors.build_status_error(answer, self.client.endpoint, missing_tag="administrator")
        try:
            kept = msgspec.json.decode(answer.body, type=_StoredPassword)
        except msgspec.MsgspecError:
            kept = _StoredPassword()
        if kept.password_hash is None:
            detail = f"{self.client.endpoint.address} does not report the password hash of {quote_name(name)}."
            remedy = (
                "The tags were not changed, because that would clear the password. "
                "Use rabbitmqctl, or contact your hosting provider."
            )
            raise ResponseError(ErrorKind.REFUSED_REQUEST, detail, remedy)
        body = {"password_hash": kept.password_hash, "tags": tags}
        if kept.hashing_algorithm:
            body["hashing_algorithm"] = kept.hashing_algorithm
        self._put_user(name, body, kept.password_hash)

    def write_topic_permissions(self, key: Key, after: Value | None) -> None:
        place = ["topic-permissions", key.vhost, key.user]
        if after is not None:
            self.put_or_delete(place, {"exchange": key.exchange, **after})
        elif key.exchange:
            self.put_or_delete([*place, key.exchange], None)
        else:
            # The API can't address a row with an empty exchange name. This request clears all rows, so there must be no
            # others.
            self._require_no_other_topic_permissions(key)
            self.put_or_delete(place, None)

    def _require_no_other_topic_permissions(self, key: Key) -> None:
        """Raise ResponseError if clearing all of the user's topic permissions in the vhost would remove others."""
        answer = self.api.get(["topic-permissions", key.vhost, key.user])
        if answer.status == HTTPStatus.NOT_FOUND:
            return
        if answer.status != HTTPStatus.OK:
            raise response_errors.build_status_error(answer, self.client.endpoint, missing_tag="administrator")
        try:
            rows = msgspec.json.decode(answer.body, type=tuple[_TopicPermission, ...])
        except msgspec.MsgspecError:
            detail = f"{self.client.endpoint.address} does not report the topic permissions of {quote_name(key.user)}."
            raise ResponseError(ErrorKind.REFUSED_REQUEST, detail, "The topic permissions were not changed.") from None
        if any(row.exchange for row in rows):
            raise ResponseError(ErrorKind.REFUSED_REQUEST, explain_topic_permission_conflict(key.user, key.vhost), "")

    def write_limits(self, place: list[str], before: Value, after: Value) -> None:
        for name in sorted({*before, *after}):
            if name not in after:
                self.put_or_delete([*place, name], None)
            elif before.get(name) != after[name]:
                self.put_or_delete([*place, name], {"value": after[name]})

    def _put_user(self, name: str, body: dict[str, str], secret: str) -> None:
        """Create or update a user. An error that contains `secret` is replaced, so that the secret doesn't leak."""
        answer = self._send_request(["users", name], body, None)
        if answer.status < 300:
            return
        refused = response_errors.build_status_error(answer, self.client.endpoint, missing_tag="administrator")
        # The body and the error message can escape the secret differently.
        if secret and (secret[:6].encode() in answer.body or secret[:6] in refused.detail):
            detail = f"{self.client.endpoint.address} refused to save the user: HTTP {answer.status}."
            raise ResponseError(ErrorKind.REFUSED_REQUEST, detail, "Check the broker's log.", status=answer.status)
        raise refused

    def _send_request(self, segments: list[str], body: Any, limits: Limits | None) -> BrokerResponse:
        url = build_api_url(self.client.endpoint, segments)
        method, sent = ("DELETE", None) if body is None else ("PUT", msgspec.json.encode(body))
        # RabbitMQ rejects limit requests that accept only JSON.
        return self.client.request(method, url, body=sent, accept="*/*", limits=limits)
