"""Dumps of MESSAGES from a queue named `dead` on RabbitMQ 4.3, recorded with TZ=Europe/Berlin.

- dump-queue.zip: the folder that `rabbitmq-dump-queue -full` wrote.
- rabtap.json, rabtap.zip: rabtap's JSON output and raw folder, written by its message writer (message_writer.go).
"""

from pathlib import Path

from pika import BasicProperties

DUMPS = Path(__file__).parent
MESSAGES = [
    (
        BasicProperties(
            content_type="application/json",
            content_encoding="utf-8",
            delivery_mode=2,
            priority=4,
            correlation_id="c",
            reply_to="r",
            expiration="600000",
            message_id="m",
            timestamp=1_700_000_000,
            type="t",
            app_id="a",
            headers={"try": 3, "big": 2**60 + 1, "ok": True, "tags": ["ü", 1], "cause": {"type": "bool", "value": 7}},
        ),
        '{"name": "Zoë <😀>"}\r\n'.encode(),
    ),
    (BasicProperties(delivery_mode=1), bytes(range(256))),
    (BasicProperties(), b""),
]
