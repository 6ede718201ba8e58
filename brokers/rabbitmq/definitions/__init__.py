"""Definitions files: exporting, comparing and importing them by the rules of RabbitMQ's `rabbit_definitions` module."""
