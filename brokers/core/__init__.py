"""Building blocks that know nothing about RabbitMQ: the clock, units, text, leases and database helpers."""
