"""Lists a URL for every page and API route in the URLconf."""

import re
from collections.abc import Iterable, Iterator

from django.urls import URLPattern, URLResolver, get_resolver

from benchmarks.storage.aged.records import get_problem_key
from brokers.core.clock import DAY_MS
from dashboard.dashboards.built_in import CLUSTER_KEY, TEAM_PREFIX

_QUEUE = "vhost=%2F&name=app.1"
_MESSAGES = f"{_QUEUE}&queue=app.1&group={{group}}"
# The parameters that a page requires, by the first matching expression.
_PARAMETERS = {
    r"api/.*/series": f"{_QUEUE}&kind=queue&metrics=ready",
    r"api/.*/top": "kind=queue&measure=ready",
    r"api/.*/(usage/user|suggestions)": "vhost=%2F&user=app.1",
    r"api/.*/(route|policies)": "vhost=%2F",
    r"api/.*/topology": "vhost=%2F&around=app.1",
    r"api/.*/(sources|inbox$)": "vhost=%2F&queue=app.1",
    r"api/.*/who": "vhost=%2F&queue=app.1&operation=consume",
    r"find$|search": "q=app.1",
    r"api/": "",
    r"alerts/rules/(now|compare|past)": "measure=queue.ready&compare=above&threshold=5000&for=0&object=app.1",
    r"/access/vhost$": "name=%2F",
    r"/access/(user$|suggestion|object|edit)": f"{_QUEUE}&user=app.1&kind=queue",
    r"/cluster/node": "name=rabbit@busy",
    r"/exchange$": "vhost=%2F&name=",
    r"/(queue\b|dead-letters/|archive|publish\b|replay$|topology/|policy|operations)": _MESSAGES,
}
# Parameters that make a page run other queries.
_VARIANTS = (
    "/?range=7d",
    "/points?part=markers",
    "/brokers/1/points?part=markers",
    f"/brokers/1/queue/points?{_QUEUE}&part=markers",
    "/api/v1/brokers/1/top?kind=queue&measure=ready&vhost=%2F",
    f"/dashboards/{CLUSTER_KEY}",
    f"/dashboards/{TEAM_PREFIX}1",
    "/brokers/2",
    "/brokers/2/timeline",
    "/history",
    "/timeline?vhost=%2F",
    "/alerts/rules/past?measure=queue.ready&compare=above&threshold=5000&for=0&object=app.1*&span=1d",
    "/charts?top=10:ready:max:queue:1",
)


def list_paths(records: int, end_ms: int) -> list[str]:
    # A recent row that is a replay, on the queue app.1.
    row_id = (records - 1) // 600 * 600 + 1
    values = {
        **dict.fromkeys(("replay_id", "plan_id", "entry_id", "alert_id", "archive_id", "letter_id"), row_id),
        **dict.fromkeys(("silence_id", "annotation_id", "note_id"), row_id),
        "job_id": row_id + 1,
        "vhost": "%2F",
        "name": "app.1",
        "key": get_problem_key(1),
    }
    paths = []
    for route in dict.fromkeys(_iter_routes(get_resolver().url_patterns)):
        path = re.sub(r"<(?:\w+:)?(\w+)>", lambda match: str(values.get(match[1], 1)), route)
        query = next((query for pattern, query in _PARAMETERS.items() if re.search(pattern, path)), "")
        paths.append(f"/{path}?{query.format(group=f'key{row_id}')}".removesuffix("?"))
    fixed_range = f"/charts?top=10:ready:max:queue:1&from={end_ms - 3 * DAY_MS}&to={end_ms - 2 * DAY_MS}"
    return [*paths, *_VARIANTS, fixed_range, f"/brokers/1/problems/{get_problem_key(0)}"]


def _iter_routes(patterns: Iterable[URLPattern | URLResolver], prefix: str = "") -> Iterator[str]:
    for one in patterns:
        if isinstance(one, URLResolver):
            yield from _iter_routes(one.url_patterns, f"{prefix}{one.pattern}")
        else:
            yield f"{prefix}{one.pattern}"
