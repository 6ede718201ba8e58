"""The page at /brokers/<id>/policies: what each policy governs, and what changes if one is saved."""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Sequence
from http import HTTPStatus
from itertools import zip_longest
from typing import Any
from urllib.parse import urlencode

from django.http import HttpRequest, HttpResponse, QueryDict
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods

from brokers import leases
from brokers.rabbitmq.operations.arguments import ARGUMENTS
from brokers.rabbitmq.operations.operation import InvalidValuesError
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.rabbitmq.structs import Policy
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import broker_or_404, check_vhost
from dashboard.accounts.operation_rights import may
from dashboard.accounts.rights import rights_for
from dashboard.acting import operations as acting
from dashboard.confirmations.contract import ConfirmationRequiredError
from dashboard.pages.confirmation import confirmation_page, consent_of
from dashboard.pages.operations import tell_done
from dashboard.queries.figures.facts import facts_of
from dashboard.queries.policies.page import TakeoverRow, policies_page
from dashboard.queries.topology.page import busiest_vhost

_APPLIES = {
    "queues": "Queues of every type",
    "classic_queues": "Classic queues",
    "quorum_queues": "Quorum queues",
    "streams": "Streams",
    "exchanges": "Exchanges",
    "all": "Queues and exchanges",
}
# What policies set beside what queues take as arguments.
_KEYS = sorted({spec.key for spec in ARGUMENTS} | {"alternate-exchange", "federation-upstream-set", "consumer-timeout"})
_BLANK_ROWS = 2


@never_cache
@require_http_methods(["GET", "POST"])
def policies(request: HttpRequest, broker_id: int) -> HttpResponse:
    """List the policies of `vhost`; show `policy` in the form with what saving it changes; save it when it is sent."""
    rights = rights_for(request)
    broker = broker_or_404(rights, broker_id)
    [facts] = facts_of(rights, leases.now_ms(), [broker.pk])
    params = request.POST or request.GET
    vhosts = [row.name for row in facts.vhosts]
    vhost = params.get("vhost") or busiest_vhost(facts) or ""
    if vhost:
        check_vhost(rights, broker, vhost)
    operator = params.get("kind") == "operator"
    operation = OPERATIONS["operator_policy.set" if operator else "policy.set"]
    page = policies_page(broker, facts, vhost)
    was = page.policy(params.get("policy", ""), operator=operator)
    policy, errors = _entered(params, vhost) if "pattern" in params else (was, {})
    problem, shown_as = "", params.get("stored", _digest(was))
    listing = f"{reverse('pages:policies', args=[broker.pk])}?{urlencode({'vhost': vhost})}"
    if request.method == "POST" and policy is not None and not errors:
        # The name may be that of a policy which the form was not opened for.
        stored = page.policy(policy.name, operator=operator)
        conflict = "" if shown_as == _digest(stored) else _describe_conflict(stored, is_new=not params.get("policy"))
        shown_as = shown_as if page.problem else _digest(stored)
        try:
            if page.problem or conflict:
                raise ActRefusedError(page.problem or conflict)
            done = acting.run(by_request(request), broker, operation, _values(policy), consent_of(request))
        except ConfirmationRequiredError as error:
            return confirmation_page(request, error, listing)
        except InvalidValuesError as error:
            errors = error.errors
        except ActRefusedError as error:
            problem = str(error)
        else:
            tell_done(request, broker, done)
            return redirect(listing)
    usable = policy is not None and policy.name and policy.keys and not errors
    changes = page.changes(vhost, policy.name, policy, operator=operator) if usable and policy is not None else ()
    allowed, preview = may(rights, operation, broker.pk, vhost), None
    if allowed and usable and policy is not None:
        try:
            preview = acting.preview(by_request(request), broker, operation, _values(policy), patient=False)
        except (ActRefusedError, InvalidValuesError) as error:
            problem = problem or str(error)
    context = {
        "preview": preview,
        "stored": shown_as,
        "broker": broker,
        "vhosts": vhosts,
        "vhost": vhost,
        "page": page,
        "kind": "operator" if operator else "policy",
        "shown": policy or (Policy(apply_to="queues") if "new" in params or "pattern" in params else None),
        "was": was,
        "rows": _rows(params, policy),
        "keys": _KEYS,
        "applies": _APPLIES,
        "errors": errors,
        "problem": problem,
        "changes": changes,
        "changed": sum(change.number for change in changes),
        "usable": usable,
        "things": _counted(changes),
        "may": allowed,
        "queue": params.get("queue", ""),
        "answer": page.of_queue(vhost, params["queue"]) if params.get("queue") else "",
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if request.method == "POST" else HTTPStatus.OK
    return render(request, "operations/policies.html", context, status=status)


def _values(policy: Policy) -> dict[str, Any]:
    return {
        "vhost": policy.vhost,
        "name": policy.name,
        "pattern": policy.pattern,
        "apply_to": policy.apply_to,
        "priority": policy.priority,
        "definition": policy.keys,
    }


def _digest(policy: Policy | None) -> str:
    """Return what tells whether a policy has changed since its form was opened; "" if there is none."""
    return "" if policy is None else hashlib.sha256(json.dumps(_values(policy), sort_keys=True).encode()).hexdigest()


def _describe_conflict(stored: Policy | None, *, is_new: bool) -> str:
    if stored is None:
        return "Someone has deleted this policy since you opened it. Save again to create it."
    what = f"Policy {stored.name} already exists" if is_new else "Someone has changed this policy since you opened it"
    return f"{what}: pattern {stored.pattern}, {json.dumps(stored.keys)}. Save again to replace it."


def _counted(changes: Sequence[TakeoverRow]) -> str:
    """Return `3 queues and 1 exchange`."""
    counts = {
        "queue": sum(change.queues for change in changes),
        "exchange": sum(change.exchanges for change in changes),
    }
    return " and ".join(f"{count:,} {noun}{'' if count == 1 else 's'}" for noun, count in counts.items() if count)


def _entered(params: QueryDict, vhost: str) -> tuple[Policy, dict[str, str]]:
    """Return the policy that was entered, and a sentence for each field that can't be used."""
    errors: dict[str, str] = {}
    definition = {}
    for key, value in _pairs(params):
        if key and value:
            definition[key] = _value(value)
        elif key or value:
            errors["definition"] = f'{key or value}: enter both a key and a value. For an empty value, enter "".'
    text = params.get("priority", "0").strip() or "0"
    if not re.fullmatch(r"-?\d{1,18}", text):
        errors["priority"] = "Enter a whole number."
    if not params.get("name", ""):
        errors["name"] = "Enter a name."
    if not definition and "definition" not in errors:
        errors["definition"] = "A policy sets at least one key."
    policy = Policy(
        vhost=vhost,
        name=params.get("name", ""),
        pattern=params.get("pattern", ""),
        apply_to=params.get("apply_to", "queues"),
        priority=0 if "priority" in errors else int(text),
        definition=definition,
    )
    return policy, errors


def _pairs(params: QueryDict) -> list[tuple[str, str]]:
    pairs = zip_longest(params.getlist("key"), params.getlist("value"), fillvalue="")
    return [(key.strip(), value.strip()) for key, value in pairs]


def _value(text: str) -> Any:
    """Return the JSON value that a text spells, or else the text itself."""
    try:
        value = json.loads(text.replace(",", "") if re.fullmatch(r"-?[\d,]+", text) else text)
    except (ValueError, RecursionError):
        return text
    return text if value is None else value


def _text(value: Any) -> str:
    """Return the text that `_value` reads as this value. A string is quoted if it would be read as something else."""
    is_plain = isinstance(value, str) and value.isprintable() and value and _value(value.strip()) == value
    return value if is_plain else json.dumps(value, ensure_ascii=False)


def _rows(params: QueryDict, policy: Policy | None) -> list[tuple[str, str]]:
    """Return the keys with their values as the form has them, and some blank lines."""
    if "pattern" in params:
        rows = [pair for pair in _pairs(params) if any(pair)]
    else:
        definition = policy.keys if policy is not None else {}
        rows = [(key, _text(value)) for key, value in definition.items()]
    return rows + [("", "")] * _BLANK_ROWS


urlpatterns: list[URLPattern] = [path("brokers/<id:broker_id>/policies", policies, name="policies")]
