"""Checks whether a broker is ready for a RabbitMQ upgrade.

The check works out the upgrade path and finds the affected objects and clients.
"""
