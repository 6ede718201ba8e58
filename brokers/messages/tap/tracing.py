"""Why tracing is unsafe on a broker with AMQP 1.0 clients. Warren never enables it.

While a vhost is traced, RabbitMQ converts each message to AMQP 0-9-1, even if nothing listens. That crashes the session
of an AMQP 1.0 client whose message has a UUID property (measured on 4.0 and 4.3).
"""

from typing import Final

CRASH: Final = (
    "On RabbitMQ 4, tracing crashes the sessions of AMQP 1.0 clients that send or receive certain messages, such as "
    "one with a UUID property. A quorum queue can then drop the message at its delivery limit."
)
