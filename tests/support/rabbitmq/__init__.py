"""Starts real RabbitMQ nodes and clusters."""
