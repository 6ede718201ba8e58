"""Reads the files in which teams keep RabbitMQ permissions."""
