"""The calls that change access on a broker. Each can be made again without harm."""

from __future__ import annotations

import secrets
import string
from http import HTTPStatus
from typing import Any, Final

import msgspec

from brokers.access.plans.steps import PlannedChange, clears_others
from brokers.access.records import Key, RecordKind, Value
from brokers.rabbitmq import refusals
from brokers.rabbitmq.errors import AnswerError, ErrorKind, quoted
from brokers.rabbitmq.http import Answer, Client, Limits
from brokers.rabbitmq.management import Management, api_url

# Some 160 bits, of letters and digits that can't be taken for one another: they pass every shell, URL and file.
_LETTERS: Final = "".join(sorted({*string.ascii_letters, *string.digits} - set("0O1lI")))
_LONG: Final = 28
# A broker answers once a new vhost runs on all its nodes: after 45 s at most [RabbitMQ's source, rabbit_vhost].
_PATIENT: Final = Limits(connect=2.5, read=55.0, total=60.0)


class _Secret(msgspec.Struct, frozen=True):
    """How a user's password is stored on the broker. It is held in memory from one call to the next."""

    password_hash: str | None = None
    hashing_algorithm: str | None = None

    def __repr__(self) -> str:
        return "_Secret(…)"


class _Topic(msgspec.Struct, frozen=True):
    """Of a row of topic permissions, its exchange."""

    exchange: str


def make_password() -> str:
    """Return a new password."""
    return "".join(secrets.choice(_LETTERS) for _ in range(_LONG))


def carry_out(client: Client, step: PlannedChange, now: Value | None, password: str | None) -> None:
    """Make the calls of one step. `now` is what the broker has, `password` the new one. Raises BrokerError."""
    calls = _Calls(client)
    key, before, after = step.key, now or {}, step.change.after
    match key.kind:
        case RecordKind.VHOST:
            calls.vhost(key.vhost, after)
        case RecordKind.USER:
            calls.user(key.user, after, password, is_new=now is None)
        case RecordKind.PERMISSIONS:
            calls.send(["permissions", key.vhost, key.user], after)
        case RecordKind.TOPIC_PERMISSIONS:
            calls.topic(key, after)
        case RecordKind.USER_LIMITS:
            calls.limits(["user-limits", key.user], before, after or {})
        case RecordKind.VHOST_LIMITS:
            calls.limits(["vhost-limits", key.vhost], before, after or {})


class _Calls:
    def __init__(self, client: Client) -> None:
        self.client = client
        self.api = Management(client.endpoint, client=client)

    def send(self, segments: list[str], body: Value | None, limits: Limits | None = None) -> None:
        """PUT a body, or with None DELETE; what is not there any more counts as deleted."""
        answer = self._request(segments, body, limits)
        if answer.status >= 300 and not (body is None and answer.status == HTTPStatus.NOT_FOUND):
            if "/" in "".join(segments):
                self.api.check_slashes(answer)
            raise refusals.refusal(answer, self.client.endpoint, missing_tag="administrator")

    def vhost(self, name: str, after: Value | None) -> None:
        body = None if after is None else {**after, "tags": ",".join(after.get("tags", ()))}
        if body and "default_queue_type" in body:
            # 3.10 knows it by this name alone.
            body["defaultqueuetype"] = body["default_queue_type"]
        self.send(["vhosts", name], body, _PATIENT)

    def user(self, name: str, after: Value | None, password: str | None, *, is_new: bool) -> None:
        """Delete a user, give it a new password, or change its tags alone.

        Without a password or its hash the broker would clear the password, so the hash goes back as it came.
        """
        if after is None:
            self.send(["users", name], None)
            return
        tags = ",".join(after["tags"])
        if password is not None:
            self._send_secret(name, {"password": password, "tags": tags}, password)
            return
        if is_new:
            # It can't sign in by a password.
            self._send_secret(name, {"password_hash": "", "tags": tags}, "")
            return
        answer = self.api.get(["users", name])
        if answer.status != HTTPStatus.OK:
            raise refusals.refusal(answer, self.client.endpoint, missing_tag="administrator")
        try:
            kept = msgspec.json.decode(answer.body, type=_Secret)
        except msgspec.MsgspecError:
            kept = _Secret()
        if kept.password_hash is None:
            sentence = f"{self.client.endpoint.address} does not report the password hash of {quoted(name)}."
            remedy = "The tags were not changed, because that would clear the password. Use rabbitmqctl."
            raise AnswerError(ErrorKind.REFUSED_REQUEST, sentence, remedy)
        body = {"password_hash": kept.password_hash, "tags": tags}
        if kept.hashing_algorithm:
            body["hashing_algorithm"] = kept.hashing_algorithm
        self._send_secret(name, body, kept.password_hash)

    def topic(self, key: Key, after: Value | None) -> None:
        place = ["topic-permissions", key.vhost, key.user]
        if after is not None:
            self.send(place, {"exchange": key.exchange, **after})
        elif key.exchange:
            self.send([*place, key.exchange], None)
        else:
            # A row without an exchange can't be named: this call clears all, so there must be no other.
            self._check_alone(key)
            self.send(place, None)

    def _check_alone(self, key: Key) -> None:
        """Raise AnswerError where the user has topic permissions on exchanges of the vhost."""
        answer = self.api.get(["topic-permissions", key.vhost, key.user])
        if answer.status == HTTPStatus.NOT_FOUND:
            return
        if answer.status != HTTPStatus.OK:
            raise refusals.refusal(answer, self.client.endpoint, missing_tag="administrator")
        try:
            rows = msgspec.json.decode(answer.body, type=tuple[_Topic, ...])
        except msgspec.MsgspecError:
            sentence = f"{self.client.endpoint.address} does not report the topic permissions of {quoted(key.user)}."
            raise AnswerError(ErrorKind.REFUSED_REQUEST, sentence, "The topic permissions were not changed.") from None
        if any(row.exchange for row in rows):
            raise AnswerError(ErrorKind.REFUSED_REQUEST, clears_others(key.user, key.vhost), "")

    def limits(self, place: list[str], before: Value, after: Value) -> None:
        for name in sorted({*before, *after}):
            if name not in after:
                self.send([*place, name], None)
            elif before.get(name) != after[name]:
                self.send([*place, name], {"value": after[name]})

    def _send_secret(self, name: str, body: dict[str, str], secret: str) -> None:
        """Store a user; a refusal that quotes the secret is told without the broker's words."""
        answer = self._request(["users", name], body, None)
        if answer.status < 300:
            return
        refused = refusals.refusal(answer, self.client.endpoint, missing_tag="administrator")
        # The body may have it in another spelling than the sentence.
        if secret and (secret[:6].encode() in answer.body or secret[:6] in refused.sentence):
            sentence = f"{self.client.endpoint.address} refused to save the user: HTTP {answer.status}."
            raise AnswerError(ErrorKind.REFUSED_REQUEST, sentence, "Check the broker's log.", status=answer.status)
        raise refused

    def _request(self, segments: list[str], body: Any, limits: Limits | None) -> Answer:
        url = api_url(self.client.endpoint, segments)
        method, sent = ("DELETE", None) if body is None else ("PUT", msgspec.json.encode(body))
        # Limits are refused to those who accept JSON alone.
        return self.client.request(method, url, body=sent, accept="*/*", limits=limits)
