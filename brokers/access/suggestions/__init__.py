"""Least-privilege suggestions: narrower permissions that cover the observed usage of a RabbitMQ user."""
