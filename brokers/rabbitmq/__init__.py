"""A typed client of RabbitMQ 3.10 to 4.3 and of servers that speak its management API. No Django in it.

Begin with `endpoint`, `management`, `prometheus` or `amqp/`. Every failure is an `errors.BrokerError`, with a sentence
and a remedy. Nothing here keeps state but pooled connections, and no error, `repr` or `str` holds a secret.
"""
