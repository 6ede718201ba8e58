"""Decides when and where to notify about problems. `brokers.alerts.delivery` sends the messages."""
