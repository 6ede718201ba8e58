"""Reads the name of a job from the headers and top-level body fields in which job libraries put it.

A name splits failure groups and is shown in their headings, so only text that looks like code counts.
"""

import re
from functools import lru_cache
from typing import Final

import re2

from brokers.rabbitmq.libraries.base import Message, get_text

HEADERS: Final = (
    b"task_name",  # Taskiq
    b"cap-msg-name",  # CAP
    b"axon-message-type",  # Axon
    *(b"cloudEvents_type", b"cloudEvents:type", b"ce-type", b"ce_type"),
    *(b"taskName", b"task-name", b"x-task-name", b"job_name", b"jobName", b"job-name", b"x-job-name"),
)
# Each body field, with the fields that must be next to it. Alone, a `displayName` or `Name` is usually a user's.
_FIELDS: Final = {
    "displayName": {"job", "data"},  # Laravel
    "job_class": set[str](),  # Active Job
    "task": {"id", "args"},  # Celery's protocol 1
    "class": {"args"},  # Sidekiq's and Resque's format
    "Name": {"UUID", "Args"},  # Machinery
    "pattern": {"data"},  # NestJS
    "type": {"specversion"},  # CloudEvents
    **{name: set[str]() for name in ("task_name", "taskName", "job_name", "jobName", "job_type", "jobType")},
}
# Most bodies have none of these fields, and aren't worth parsing. `type` is too common to tell.
_HAS_FIELD: Final = re2.compile(rb'"(?:%b|specversion)"\s*:' % "|".join(_FIELDS.keys() - {"type"}).encode())
_LARGEST_BODY: Final = 1 << 20
# Text, email addresses, URLs and file paths don't match.
_NAME: Final = re.compile(r"(?!.*://)(?:[^\W\d]|\\)[\w.:\\/+$-]{0,199}")
# A UUID, a number, a hash or a random string. `v2`, `2fa`, `Office365`, `V1ToV2` and `Form1099Job` are none.
_ID: Final = re.compile(
    r"(?<![^\W_])(?:[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|\d+|[0-9a-f]{8,}|[a-z]*(?:\d+[a-z]+){2}\d[a-z\d]*)"
    r"(?![^\W_])|(?<!\d)\d{4,}(?![^\W_])",
    re.IGNORECASE,
)


def read_job_name(message: Message) -> str:
    """Return the name without its IDs, such as `reports.build.…`. It is empty if the message has none."""
    return _remove_ids(message.find_text(HEADERS)[1][:201]) or _remove_ids(_read_field(message)[:201])


def _read_field(message: Message) -> str:
    body = message.body
    if message.decoded is None and (len(body) > _LARGEST_BODY or not _HAS_FIELD.search(body)):
        return ""
    fields = message.document
    for name, neighbors in _FIELDS.items():
        if name in fields and neighbors <= fields.keys():
            # A NestJS pattern can be an object.
            return get_text(fields, name) or get_text(fields, name, "cmd")
    return ""


@lru_cache(maxsize=1024)
def _remove_ids(name: str) -> str:
    return _ID.sub("…", name) if _NAME.fullmatch(name) and not _ID.match(name) else ""
