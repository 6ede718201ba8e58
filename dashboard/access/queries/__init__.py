"""Queries for the Access pages, which show the RabbitMQ users' permissions."""
