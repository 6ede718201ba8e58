"""The permission check: whether a user can perform an operation, with the reasons."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Any, Final
from urllib.parse import urlencode

from django.utils.safestring import SafeString

from brokers.rabbitmq.permissions.decision import AccessDecision, decide_access
from brokers.rabbitmq.permissions.model import AccessIndex, User
from brokers.rabbitmq.permissions.question import OPERATIONS, Question, QuestionError, parse_access_question
from dashboard.access.queries.allowed_users import (
    AllowedUser,
    describe_unlisted_connections,
    find_vhosts_containing_named_objects,
    list_admins_who_can_self_grant,
    list_allowed_users,
)
from dashboard.access.queries.existence import Existence, check_whether_object_exists
from dashboard.access.queries.markup import join_html, render_code, render_quoted_text_as_code
from dashboard.access.queries.routing_keys import check_routing_key_restriction
from dashboard.access.queries.through_warren import WarrenAccess, check_access_through_warren
from dashboard.access.queries.visible_permissions import VisibleAccess


class CheckOutcome(StrEnum):
    YES = "yes"
    SOME = "some"
    NO = "no"
    UNDECIDABLE = "undecidable"
    EXTERNAL = "external"


@dataclass(frozen=True, slots=True)
class Operation:
    """An operation that users can select in the permission check form, such as purging a queue."""

    name: str
    words: str
    fields: tuple[str, ...]
    requires: str

    @property
    def label(self) -> str:
        """The label in the operation dropdown, such as `Purge queue`."""
        noun = {"basic.publish": "exchange", "connect": "to vhost"}.get(self.name) or (
            "exchange" if self.name.startswith("exchange.") else "queue"
        )
        return f"{self.words} {noun}".capitalize()

    @property
    def group_heading(self) -> str:
        return {"basic": "Messages", "queue": "Queue", "exchange": "Exchange"}.get(self.name.partition(".")[0], "Vhost")


_QUEUE_BOUND: Final = "requires write permission on the queue and read permission on the exchange."
_EXCHANGE_BOUND: Final = "requires write permission on the destination and read permission on the source."
_DECLARED: Final = (
    "Declaring requires configure permission. With {}, it also requires read permission, and write permission on "
    "that exchange."
)
# Operation, verb, optional fields, and the required permissions.
_OPERATIONS: Final = (
    ("basic.publish", "publish to", ("routing_key",), "Publishing requires write permission on the exchange."),
    ("basic.consume", "consume from", (), "Consuming requires read permission on the queue."),
    ("basic.get", "get from", (), "Getting messages requires read permission on the queue."),
    (
        "queue.purge",
        "purge",
        (),
        "Purging requires read permission on the queue. RabbitMQ has no separate purge permission.",
    ),
    ("queue.declare", "declare", ("dlx",), _DECLARED.format("a dead-letter exchange")),
    ("queue.delete", "delete", (), "Deleting requires configure permission on the queue."),
    ("queue.bind", "bind", ("routing_key",), f"Binding {_QUEUE_BOUND}"),
    ("queue.unbind", "unbind", ("routing_key",), f"Unbinding {_QUEUE_BOUND}"),
    ("exchange.declare", "declare", ("ae",), _DECLARED.format("an alternate exchange")),
    ("exchange.delete", "delete", (), "Deleting requires configure permission on the exchange."),
    ("exchange.bind", "bind", ("routing_key",), f"Binding {_EXCHANGE_BOUND}"),
    ("exchange.unbind", "unbind", ("routing_key",), f"Unbinding {_EXCHANGE_BOUND}"),
    ("connect", "connect", (), "Connecting requires permissions in the vhost, even empty ones."),
)
OPERATION_WORDS: Final = tuple(
    Operation(name, words, (*OPERATIONS[name], *more), requires) for name, words, more, requires in _OPERATIONS
)
_BY_NAME: Final = {operation.name: operation for operation in OPERATION_WORDS}
# Form fields that map to declaration arguments.
_ARGUMENTS: Final = {"dlx": "x-dead-letter-exchange", "ae": "alternate-exchange"}

_VERDICTS: Final = {True: CheckOutcome.YES, False: CheckOutcome.NO, None: CheckOutcome.UNDECIDABLE}
_NAMED_VHOSTS: Final = 5
_NAMED: Final = {
    "queue": "queue",
    "exchange": "exchange",
    "destination": "exchange",
    "source": "exchange",
    "routing_key": "with routing key",
    "dlx": "with dead-letter exchange",
    "ae": "with alternate exchange",
}


@dataclass(frozen=True, slots=True)
class Reason:
    """One step of a check's explanation. `mark` is "yes" if it passed, "no" if it failed, or "open" if unknown."""

    mark: str
    detail: SafeString


@dataclass(frozen=True, slots=True)
class PermissionCheckResult:
    """The result of checking whether a RabbitMQ user may perform an operation.

    - `problem`: an error message if the form is incomplete or invalid.
    - `people`: all users who may perform the operation, if the form named no user.
    - `administrators`: the administrators who lack the permission but could grant it to themselves.
    - `warren`: who can perform the operation through Warren, if the form named no user.
    - `absent`: a warning if the queue or exchange doesn't exist.
    - `vhosts`: the vhosts to choose from, if several contain the queue or exchange.
    - `live`: what the named user can still do on its open connections. `is_live_certain` if Warren sees it do that.
    - `unchecked`: a warning if other users may have access on their open connections.
    """

    question: Question | None
    verdict: CheckOutcome | None = None
    steps: tuple[Reason, ...] = ()
    problem: str = ""
    note: str = ""
    people: tuple[AllowedUser, ...] | None = None
    administrators: tuple[User, ...] = ()
    warren: WarrenAccess | None = None
    absent: SafeString | None = None
    vhosts: tuple[str, ...] = ()
    live: SafeString | None = None
    is_live_certain: bool = False
    unchecked: str = ""

    @property
    def allowed_user_count(self) -> int:
        """The number of users who are definitely allowed."""
        return sum(person.sure for person in self.people or ())

    @property
    def query_string_for_all_users(self) -> str:
        if self.question is None:
            return ""
        params = {"operation": self.question.operation, "vhost": self.question.vhost, **get_form_values(self.question)}
        return urlencode({name: value for name, value in params.items() if value})

    @property
    def query_string_for_object_page(self) -> str:
        """The query string for the checked queue's or exchange's Access page. It is empty for `connect`."""
        if self.question is None or self.question.operation == "connect":
            return ""
        of_queue = "queue" in _BY_NAME[self.question.operation].fields
        name = self.question.queue if of_queue else self.question.exchange or self.question.destination
        return urlencode({"vhost": self.question.vhost, "queue" if of_queue else "exchange": name})

    @property
    def operation_description(self) -> SafeString:
        """The checked operation as a phrase that completes "The user can…"."""
        if self.question is None:
            return join_html(())
        operation = _BY_NAME[self.question.operation]
        words: list[str] = [operation.words]
        for name, text in get_form_values(self.question).items():
            if name == "exchange" and not text:
                words.append(" the default exchange")
            elif text:
                joins = " from" if operation.words == "unbind" else " to"
                bound = joins if name == "source" or (name == "exchange" and operation.fields[0] == "queue") else ""
                words += [f"{bound} {_NAMED[name]} ", render_code(text)]
        place = " to vhost " if operation.name == "connect" else " in vhost "
        return join_html((*words, place, render_code(self.question.vhost)))


def get_form_values(question: Question) -> dict[str, str]:
    return {
        name: question.arguments.get(_ARGUMENTS[name], "") if name in _ARGUMENTS else getattr(question, name)
        for name in _BY_NAME[question.operation].fields
    }


def run_permission_check(visible: VisibleAccess, params: Mapping[str, str]) -> PermissionCheckResult | None:
    """Run the permission check that the query parameters describe. Return None if they name no operation."""
    if not params.get("operation"):
        return None
    fields = _parse_form_fields(params)
    access = visible.index.access
    if not fields["vhost"]:
        having = list(access.vhosts)
        if len(access.vhosts) != 1:
            having = find_vhosts_containing_named_objects(visible.index, fields)
        if len(having) != 1:
            problem = "Select a vhost in the top bar."
            return PermissionCheckResult(None, problem=problem, vhosts=tuple(having[:_NAMED_VHOSTS]))
        fields["vhost"] = having[0]
    try:
        question = parse_access_question(fields)
    except QuestionError as error:
        return PermissionCheckResult(None, problem=str(error))
    if question.user:
        reply = _check_single_user(visible, question)
        if reply.verdict is not CheckOutcome.YES and (live := visible.live.decide(question)):
            why = render_quoted_text_as_code(" ".join(live.why))
            reply = replace(reply, live=why, is_live_certain=bool(live.allowed))
        elif reply.verdict is not CheckOutcome.YES:
            reply = replace(reply, unchecked=visible.live.describe_gaps(question.vhost, [question.user]))
    elif question.vhost not in access.vhosts:
        return PermissionCheckResult(None, problem=f"There is no vhost {question.vhost!r}.")
    else:
        able = list_admins_who_can_self_grant(visible.index, question)
        people = list_allowed_users(visible.index, visible.live, question)
        reply = PermissionCheckResult(
            question,
            people=people,
            unchecked=describe_unlisted_connections(visible.index, visible.live, question.vhost, people),
            administrators=able,
            warren=check_access_through_warren(visible, {question.operation.rpartition(".")[2]: question}),
            note=f"{_describe_external_backends(visible)} {visible.backend_note}".strip(),
        )
    return replace(reply, absent=_describe_missing_object(visible, question))


def decide_access_with_external_auth(
    access: AccessIndex, question: Question, external: Sequence[str], *, sees_all_vhosts: bool = True
) -> AccessDecision:
    """Decide whether a RabbitMQ user may perform an operation, allowing for external auth backends such as LDAP.

    The decision is "unknown" if it depends on such a backend, or if the signed-in member can't see the vhost. Pass
    `sees_all_vhosts=False` if `access` covers only some of the broker's vhosts and users.
    """
    if other := describe_external_auth_caveat(access, question, external, sees_all_vhosts=sees_all_vhosts):
        return AccessDecision(None, (other,))
    if not sees_all_vhosts and question.vhost not in access.vhosts:
        return AccessDecision(
            None, (f"Vhost {question.vhost!r} does not exist, or you don't have permission to view it.",)
        )
    if not sees_all_vhosts and question.user not in access.users:
        return AccessDecision(False, (f"{question.user!r} has no permissions in vhost {question.vhost!r}.",))
    decision = decide_access(access, question)
    if (
        decision.allowed is False
        and not question.routing_key
        and decide_access(replace(access, topics={}), question).allowed
    ):
        return AccessDecision(False, (*decision.why, "A different routing key may be allowed."))
    return decision


def describe_external_auth_caveat(
    access: AccessIndex, question: Question, external: Sequence[str], *, sees_all_vhosts: bool
) -> str:
    """Return a note saying that the user's access depends on an external auth backend, or "" if it doesn't."""
    if not external or question.vhost not in access.vhosts or question.user in access.users:
        return ""
    others = " or ".join(external)
    if not sees_all_vhosts:
        # The user may exist but have permissions only in hidden vhosts.
        return (
            f"{question.user!r} has no permissions in vhost {question.vhost!r} in the broker's internal "
            f"database. {others} may still allow access, but Warren can't check that."
        )
    return f"{question.user!r} is not in the broker's internal database. {others} decides, and Warren can't query it."


def _describe_missing_object(visible: VisibleAccess, question: Question) -> SafeString | None:
    """Return a warning if the checked queue or exchange doesn't exist, because its name may be mistyped."""
    if question.vhost not in visible.index.access.vhosts or question.operation.endswith(".declare"):
        return None
    for field in _BY_NAME[question.operation].fields:
        kind = _NAMED[field]
        name = getattr(question, field, "")
        if (
            kind in {"queue", "exchange"}
            and name
            and check_whether_object_exists(visible, question.vhost, kind, name) is Existence.NO
        ):
            return join_html((f"{kind} ", render_code(name)))
    return None


def _parse_form_fields(params: Mapping[str, str]) -> dict[str, Any]:
    operation = _BY_NAME.get(params["operation"])
    fields: dict[str, Any] = {name: params.get(name, "") for name in ("user", "vhost", "operation")}
    for name in operation.fields if operation else ():
        if name not in _ARGUMENTS:
            fields[name] = params.get(name, "")
        elif params.get(name):
            fields["arguments"] = {_ARGUMENTS[name]: params[name]}
    return fields


def _check_single_user(visible: VisibleAccess, question: Question) -> PermissionCheckResult:
    access, sees_all_vhosts = visible.index.access, visible.index.has_all_vhosts
    if other := describe_external_auth_caveat(access, question, visible.external, sees_all_vhosts=sees_all_vhosts):
        verdict = CheckOutcome.EXTERNAL if sees_all_vhosts else CheckOutcome.UNDECIDABLE
        return PermissionCheckResult(question, verdict, (Reason("open", render_quoted_text_as_code(other)),))
    some = check_routing_key_restriction(visible.index, question)
    decision = some or decide_access_with_external_auth(access, question, (), sees_all_vhosts=sees_all_vhosts)
    if decision.allowed is False and visible.live.is_external(question):
        decision = replace(decision, allowed=None)
    steps = []
    enters = decide_access(access, Question(user=question.user, vhost=question.vhost, operation="connect"))
    if question.operation != "connect" and enters.allowed:
        steps.append(Reason("yes", render_quoted_text_as_code(enters.why[0])))
        steps.append(Reason("yes", render_quoted_text_as_code(_BY_NAME[question.operation].requires)))
        if decision.allowed is not True:
            before = decide_access(visible.index.access_without_topic_permissions, question)
            if before.allowed:
                steps += [Reason("yes", render_quoted_text_as_code(detail)) for detail in before.why]
    mark = {True: "yes", False: "no", None: "open"}[decision.allowed]
    steps += [Reason(mark, render_quoted_text_as_code(detail)) for detail in decision.why]
    verdict = CheckOutcome.SOME if some else _VERDICTS[decision.allowed]
    return PermissionCheckResult(
        question, verdict, tuple(steps), note=_describe_external_backends(visible) if decision.allowed else ""
    )


def _describe_external_backends(visible: VisibleAccess) -> str:
    if not visible.external:
        return ""
    return (
        f"{' or '.join(visible.external)} is enabled on this broker. If the broker also uses it for authorization, "
        "it must allow this operation too."
    )
