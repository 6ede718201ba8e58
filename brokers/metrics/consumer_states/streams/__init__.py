"""Remembers where the consumers of streams were, because RabbitMQ forgets a consumer when it disconnects."""
