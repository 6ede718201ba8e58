"""Handles gateway requests that modify a broker."""

import codecs
import re
from collections.abc import Mapping
from contextlib import closing
from dataclasses import dataclass, replace
from http import HTTPStatus
from io import BytesIO
from typing import Any, Final

import msgspec
from django.core.exceptions import SuspiciousOperation
from django.core.files.uploadedfile import UploadedFile
from django.http import Http404, HttpRequest, HttpResponse
from django.http.multipartparser import MultiPartParserError

from brokers.core.text_encoding import FileError, decode_text, parse_json
from brokers.messages.content.reading import MASKED_EXPORT, MASKED_HEADER, ContentReader
from brokers.messages.reading.queue_lock import QueueBusyError
from brokers.messages.sending.publishing.refusal_log import RefusalLog
from brokers.rabbitmq.definitions.users import keep_password, omits_password
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.http.client import BrokerResponse
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.urls import build_api_url
from brokers.rabbitmq.operations.calls import OperationCalls, OutcomeUnknownError, may_have_reached_broker
from brokers.rabbitmq.routing.simulation import to_amqp_exchange_name
from brokers.registry.connections import get_http_clients_or_raise
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor
from dashboard.integrations.gateway import actions as acting
from dashboard.integrations.gateway.broker_reads import SHARED, check_credentials_after_401
from dashboard.integrations.gateway.consuming import REVEAL_HEADER, consume_messages
from dashboard.integrations.gateway.direct_connections import replace_node_name_with_alias
from dashboard.integrations.gateway.imports import keep_omitted_passwords, refuse_invalid_arguments
from dashboard.integrations.gateway.losses import WriteRequest, parse_published_message, refuse_side_effect_losses
from dashboard.integrations.gateway.messages import serialize_messages, serialize_peeked_messages
from dashboard.integrations.gateway.own_users import refuse_if_warren_would_be_locked_out
from dashboard.integrations.gateway.responses import LIMITS, build_json_response, convert_to_django_response
from dashboard.integrations.gateway.routes import Route, RouteRequirement
from dashboard.messages.actions.reveal import get_masked_or_unmasked_content_reader
from dashboard.messages.actions.team_limit import require_own_receivers
from dashboard.messages.queries.collected import PEEK_ADVICE, describe_collected
from dashboard.operations.actions.monitoring_access import grant_monitoring_access

_UNLIMITED: Final = 999_999_999
_NUMBER: Final = re.compile(r"[+-]?\d+(\.\d+)?(e[+-]\d+)?")
_REQUEUES: Final = frozenset({"ack_requeue_true", "reject_requeue_true"})
_CONSUMES: Final = frozenset({"ack_requeue_false", "reject_requeue_false"})
# RabbitMQ's error for a publish that a queue refused.
_NACKED: Final = b"Check queue limits"
_HOW_TO_UPLOAD = "Upload the definitions in the form field `file`: curl -F file=@definitions.json"


@dataclass(frozen=True, slots=True)
class WriteHandler:
    """Forwards write requests to one broker on behalf of a user. `allows_message_loss` is the token's consent."""

    request: HttpRequest
    actor: Actor
    broker: Broker
    allows_message_loss: bool

    def write(self, route: Route, names: Mapping[str, str], segments: list[str], body: bytes) -> HttpResponse:
        """Forward and audit a request. Raises Http404, RefusedError, ActionRefusedError or BrokerError."""
        vhost, path_names = names.get("vhost", ""), names
        if route.needs is RouteRequirement.CLOSE and "name" in names:
            vhost = self._fetch_connection_vhost(names["name"])
            if not self.actor.rights.can_see_whole_broker(self.broker.pk):
                # The user can read their own audit log entry.
                names = {**names, "name": replace_node_name_with_alias(names["name"])}
        if vhost and not self.actor.rights.can_see_vhost(self.broker.pk, vhost):
            raise Http404
        if route.action == "definitions.import" and self.request.content_type == "multipart/form-data":
            body = read_uploaded_json_file(self.request, body)
        fields = parse_json_body(body, required=self.request.method != "DELETE")
        if route.action == "messages.get" and (got := self._handle_get_messages_request(route, names, fields)):
            return got
        if route.action == "messages.publish" and _has_masked_message_header(fields):
            raise ActionRefusedError(MASKED_EXPORT)
        created: list[str] = []
        place = {"vhost": vhost} if vhost else {}

        def forward_request() -> BrokerResponse:
            sent = self._prepare_body(route.action, names, fields)
            self._refuse_if_harmful(WriteRequest(route.action, segments, {**path_names, **place}, sent))
            imported = _list_imported_vhosts(fields) if route.action == "definitions.import" and not vhost else set()
            missing = imported - self._fetch_vhost_names() if imported else set()
            answer = self._send_to_broker(segments, body if sent is fields else msgspec.json.encode(sent))
            self._record_refused_publish(route, names, fields, answer)
            if route.action == "vhost.set" and answer.status == HTTPStatus.CREATED:
                created.append(vhost)
            elif answer.status < HTTPStatus.MULTIPLE_CHOICES:
                created.extend(sorted(missing))
            return answer

        try:
            answer = acting.send_and_audit_broker_request(
                self.actor, self.broker, route, vhost, names, fields, forward_request
            )
            # RabbitMQ's response has no place for a warning. A failure is in the audit log.
            grant_monitoring_access(self.actor, self.broker, created)
        finally:
            SHARED.invalidate()
        return convert_to_django_response(answer)

    def _record_refused_publish(
        self, route: Route, names: Mapping[str, str], body: Mapping[str, Any], answer: BrokerResponse
    ) -> None:
        if route.action != "messages.publish" or _NACKED not in answer.body:
            return
        message = parse_published_message(body)
        with closing(RefusalLog(self.broker, names["vhost"])) as nacked:
            nacked.add_message(to_amqp_exchange_name(names["name"]), message.routing_key, message.properties)

    def _prepare_body(self, action: str, names: Mapping[str, str], body: dict[str, Any]) -> dict[str, Any]:
        """Check an import, and add the passwords that RabbitMQ would erase because the request omits them."""
        calls = OperationCalls(get_http_clients_or_raise(self.broker).acting)
        if action == "user.set" and omits_password(body):
            current = calls.fetch_json("users", names["name"])
            return keep_password(body, current) if current else body
        if action != "definitions.import":
            return body
        refuse_invalid_arguments(body, names.get("vhost", ""))
        # RabbitMQ ignores users when it imports into one vhost.
        return body if "vhost" in names else keep_omitted_passwords(calls, body)

    def _refuse_if_harmful(self, request: WriteRequest) -> None:
        names = request.names
        refuse_if_warren_would_be_locked_out(self.broker, request.action, names, request.body)
        if request.action == "messages.get":
            request = replace(request, body={**request.body, "count": _parse_count(request.body)})
            acting.refuse_oversized_get(self.broker, names["vhost"], names["name"], request.body["count"])
        if request.action == "messages.publish":
            messages = map(parse_published_message, [request.body])
            exchange = to_amqp_exchange_name(names["name"])
            require_own_receivers(self.actor.rights, self.broker, names["vhost"], exchange, messages)
        if not self.allows_message_loss:
            refuse_side_effect_losses(self.actor, self.broker, request)

    def _handle_get_messages_request(
        self, route: Route, names: Mapping[str, str], fields: Mapping[str, Any]
    ) -> HttpResponse | None:
        """Return None if the caller can forward the request, because it consumes messages and nothing is masked."""
        vhost, queue = names["vhost"], names["name"]
        count = _parse_count(fields)
        reason = self.request.headers.get(REVEAL_HEADER, "")
        reader = get_masked_or_unmasked_content_reader(self.actor, self.broker, vhost, queue, reason, messages=count)
        if str(fields.get("ackmode")) in _REQUEUES:
            allow_policy = _parse_allow_policy(fields)
            peeked = acting.peek_via_gateway(self.actor, self.broker, vhost, queue, count, allow_policy=allow_policy)
            response = build_json_response(serialize_peeked_messages(peeked, reader, *_parse_format(fields)))
            collected = describe_collected(self.broker.pk, vhost, queue, PEEK_ADVICE)
            archived = (
                f"Moved to Warren's archive, at their delivery limit: {peeked.archived}." if peeked.archived else ""
            )
            if warning := " ".join(filter(None, (peeked.warning, archived, collected))):
                # RabbitMQ's response format has no place for this.
                response["Warren-Warning"] = warning.replace("’", "'")
            return response
        return self._consume_messages(route, names, fields, reader) if reader.has_masking_rules else None

    def _consume_messages(
        self, route: Route, names: Mapping[str, str], fields: Mapping[str, Any], reader: ContentReader
    ) -> HttpResponse:
        vhost, mode = names["vhost"], str(fields.get("ackmode"))

        def consume() -> BrokerResponse:
            if mode not in _CONSUMES or _parse_limit(fields.get("count")) is None:
                modes = ", ".join(sorted(_CONSUMES | _REQUEUES))
                raise ActionRefusedError(f"Nothing was read. Send a count, and one of these as ackmode: {modes}.")
            self._refuse_if_harmful(WriteRequest(route.action, ["queues", vhost, names["name"], "get"], names, fields))
            count, rejects = _parse_count(fields), mode.startswith("reject")
            try:
                consumed = consume_messages(self.broker, vhost, names["name"], count, reader, rejects=rejects)
            except QueueBusyError as error:
                raise ActionRefusedError(f"Nothing was read. {error.detail}") from error
            body = msgspec.json.encode(serialize_messages(*consumed, *_parse_format(fields)))
            return BrokerResponse(HTTPStatus.OK, body, "application/json", seconds=0, wire_bytes=len(body), url="")

        try:
            answer = acting.send_and_audit_broker_request(self.actor, self.broker, route, vhost, names, fields, consume)
        finally:
            SHARED.invalidate()
        return convert_to_django_response(answer)

    def _send_to_broker(self, segments: list[str], body: bytes) -> BrokerResponse:
        request, client = self.request, get_http_clients_or_raise(self.broker).acting
        try:
            answer = client.request(
                request.method or "",
                build_api_url(client.endpoint, segments, request.GET.dict()),
                body=body or None,
                accept="*/*",
                limits=LIMITS,
                headers={"X-Reason": request.headers["X-Reason"]} if "X-Reason" in request.headers else None,
            )
        except BrokerError as error:
            if may_have_reached_broker(error):
                raise OutcomeUnknownError(error) from error
            raise
        check_credentials_after_401(client, answer)
        return answer

    def _fetch_connection_vhost(self, name: str) -> str:
        return get_http_clients_or_raise(self.broker).api.fetch_connection(name).vhost or ""

    def _fetch_vhost_names(self) -> set[str]:
        client = get_http_clients_or_raise(self.broker).acting
        return {vhost.name for vhost in Management(client.endpoint, client=client).list_vhosts()}


def _list_imported_vhosts(definitions: Mapping[str, Any]) -> set[str]:
    vhosts = definitions.get("vhosts")
    listed = vhosts if isinstance(vhosts, list) else []
    return {str(vhost.get("name")) for vhost in listed if isinstance(vhost, dict)}


def _has_masked_message_header(fields: Mapping[str, Any]) -> bool:
    properties = fields.get("properties")
    headers = properties.get("headers") if isinstance(properties, dict) else None
    return isinstance(headers, dict) and MASKED_HEADER.decode() in headers


def _parse_allow_policy(fields: Mapping[str, Any]) -> bool | None:
    """Raises ActionRefusedError for a value such as the string "false", which must not get the default."""
    value = fields.get("allow_policy")
    if value is None or isinstance(value, bool):
        return value
    raise ActionRefusedError("Nothing was read: allow_policy must be true or false, without quotes.")


def _parse_format(fields: Mapping[str, Any]) -> tuple[str, int | None]:
    """Return the encoding of the bodies, and the size at which to truncate them."""
    return str(fields.get("encoding", "auto")), _parse_limit(fields.get("truncate"))


def _parse_count(fields: Mapping[str, Any]) -> int:
    """Return the number of messages to get, or 1 if the request has no valid count."""
    count = _parse_limit(fields.get("count"))
    return 1 if count is None else count


def _parse_limit(value: object) -> int | None:
    """Parse a number or a numeric string, dropping any fraction as RabbitMQ does. Return None if it is invalid."""
    if not _NUMBER.fullmatch(str(value)):
        return None
    number = float(str(value))
    # RabbitMQ counts down to zero, so a negative count gets the whole queue.
    return int(number) if -1 < number < _UNLIMITED else _UNLIMITED


def parse_json_body(body: bytes, *, required: bool) -> dict[str, Any]:
    """Invalid JSON gives {}, or ActionRefusedError if the body is `required` for auditing or permission checks."""
    if not body.strip():
        return {}
    try:
        fields = msgspec.json.decode(body.removeprefix(codecs.BOM_UTF8))
    except (ValueError, RecursionError) as error:
        if not required:
            return {}
        raise ActionRefusedError(f"The request body is not valid JSON in UTF-8: {error}") from error
    return fields if isinstance(fields, dict) else {}


def read_uploaded_json_file(request: HttpRequest, body: bytes) -> bytes:
    """Return a multipart request's file as UTF-8. Raises ActionRefusedError if the file is missing or invalid."""
    try:
        _, files = request.parse_file_upload({**request.META, "CONTENT_LENGTH": len(body)}, BytesIO(body))
    except (MultiPartParserError, SuspiciousOperation) as error:
        raise ActionRefusedError(f"Invalid multipart body. {_HOW_TO_UPLOAD}") from error
    try:
        upload = files.get("file")
        if not isinstance(upload, UploadedFile):
            raise ActionRefusedError(f"The request has no file. {_HOW_TO_UPLOAD}")
        text = decode_text(upload.read())
        parse_json(text)
    except FileError as error:
        raise ActionRefusedError(str(error)) from error
    finally:
        for _, uploads in files.lists():
            for part in uploads:
                part.close()
    return text.encode()
