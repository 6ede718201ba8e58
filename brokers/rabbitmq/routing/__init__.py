"""Predicts where RabbitMQ routes a message."""
