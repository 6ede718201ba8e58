"""Finds where a message failed, and the exchange and routing key that send it to its target."""
