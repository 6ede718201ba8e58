"""Rejects unknown query parameters, because a misspelled filter would otherwise silently match everything."""

import re
from collections.abc import Callable
from functools import wraps
from typing import Any

from django.http import HttpRequest
from ninja import Router
from ninja.operation import Operation
from ninja.params.models import QueryModel

from dashboard.core.api.errors import ProblemError


def reject_unknown_params(router: Router) -> None:
    """Make each of the router's endpoints return 422 for a query parameter that is not in its signature.

    The check runs after authentication and Ninja's validation. Call this before adding the router to the API.
    """
    for path in router.path_operations.values():
        for operation in path.operations:
            operation.view_func = _add_params_check(operation.view_func, _get_query_param_names(operation))


def _get_query_param_names(operation: Operation) -> set[str]:
    models: list[Any] = [model for model in operation.models if issubclass(model, QueryModel)]
    return {name for model in models for name in model.__ninja_flatten_map__}


def _add_params_check(view: Callable[..., Any], names: set[str]) -> Callable[..., Any]:
    @wraps(view)
    def check_params_and_call_view(request: HttpRequest, **arguments: Any) -> Any:
        _check_params(request, names)
        return view(request, **arguments)

    return check_params_and_call_view


def _check_params(request: HttpRequest, names: set[str]) -> None:
    # The body of a DELETE is ignored, so a safeguard that was sent there would not protect anything.
    misplaced = (
        re.findall(rb"dry_run|expected_messages|confirmation", request.body) if request.method == "DELETE" else []
    )
    if misplaced:
        raise ProblemError(422, errors={name.decode(): "Send this as a query parameter." for name in misplaced})
    if unknown := sorted(request.GET.keys() - names):
        hint = f"Valid parameters: {', '.join(sorted(names))}." if names else "This endpoint has no query parameters."
        raise ProblemError(422, errors={name[:80]: f"Unknown parameter. {hint}" for name in unknown[:10]})
