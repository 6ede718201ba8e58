"""Jobs with different names form different groups, and IDs and personal data form none."""

import json

from brokers.messages.content.reading import ContentReader
from brokers.rabbitmq.amqp.raw_message import message_from_json
from tests.brokers.messages.test_groups import DIED, group_of
from tests.support.cases import all_cases

LARAVEL = {"job": "Illuminate\\Queue\\CallQueuedHandler@call", "data": {}}
JOBS = {
    "Taskiq": ({"task_name": "shop:send_mail"}, {"task_id": "1", "task_name": "shop:send_mail"}, "shop:send_mail"),
    "Taskiq's body": ({}, {"task_id": "1", "task_name": "shop.tasks:sync"}, "shop.tasks:sync"),
    "Laravel": ({}, {"displayName": "App\\Jobs\\SendInvoice"} | LARAVEL, "App\\Jobs\\SendInvoice"),
    "Celery's protocol 1": ({}, {"task": "shop.sync", "id": "7", "args": []}, "shop.sync"),
    "Active Job": ({}, {"job_class": "Billing::Form1099Job", "job_id": "7"}, "Billing::Form1099Job"),
    "Sidekiq's format": ({}, {"class": "S3UploadWorker", "args": [7]}, "S3UploadWorker"),
    "Machinery": ({}, {"UUID": "task_7", "Name": "resize", "Args": []}, "resize"),
    "NestJS": ({}, {"pattern": "order_created", "data": {}}, "order_created"),
    "NestJS command": ({}, {"pattern": {"cmd": "sum"}, "data": []}, "sum"),
    "CAP": ({"cap-msg-name": "shop.order.paid"}, {}, "shop.order.paid"),
    "CloudEvents header": ({"cloudEvents_type": "com.shop.paid.v2"}, {}, "com.shop.paid.v2"),
    "CloudEvents body": ({}, {"specversion": "1.0", "type": "com.shop.paid"}, "com.shop.paid"),
    "next to a type": ({"message-type": "Job"}, {"jobName": "sync"}, "Job · sync"),
    "same as the type": ({"task": "sync"}, {"task_name": "sync"}, "sync"),
    "numbered": ({}, {"job_name": "reports.build.4711"}, "reports.build.…"),
    "with an ID inside": ({}, {"job_name": "tenant.17.sync4711.k3x9Qp2LmZ"}, "tenant.….sync….…"),
    **{name: ({}, {"job_name": name}, name) for name in ("Office365", "V1ToV2", "billing.2fa.send", "prüfen")},
    "with a UUID": ({}, {"job_name": "export-abcdefab-e89b-12d3-a456-426614174000"}, "export-…"),
}
NOT_NAMES = {
    "a user's name": {"displayName": "Ada", "data": {}},
    "a contact": {"Name": "Ada", "class": "first", "task": "call", "type": "private"},
    "an email address": {"job_name": "ada@example.com"},
    "text": {"task_name": "Call Ada Lovelace"},
    "a URL": {"job_name": "https://example.com/ada"},
    "a hash": {"job_name": "f3a9c1d07be2"},
    "a number": {"job_name": 7},
    "a nested field": {"order": {"job_name": "sync"}},
}


@all_cases(("headers", "body", "name"), JOBS.values(), ids=JOBS)
def test_job_name_is_the_message_type(headers, body, name):
    group = group_of(DIED | headers, body)
    assert group.message_type == name
    assert group.key != group_of(DIED, {}).key


@all_cases("body", NOT_NAMES.values(), ids=NOT_NAMES)
def test_ids_and_personal_data_split_no_group(body):
    assert group_of(DIED, body) == group_of(DIED, {})


def test_earlier_version_gives_the_key_that_it_stored():
    headers = DIED | {"x-exception-type": "A", "x-error": "b 1"}
    message = message_from_json({"headers": headers, "body": json.dumps({"task_name": "sync"})})
    assert ContentReader(grouping_version=5).read(message).group_key == "574129a7b81b3c34133add8b9bdc6930"
