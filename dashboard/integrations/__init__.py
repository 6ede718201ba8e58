"""Interfaces for other tools: the RabbitMQ API gateway, MCP, the remote commands and the Prometheus exporter."""
