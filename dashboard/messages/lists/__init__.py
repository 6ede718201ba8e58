"""The list of dead-letter queues for one broker or all brokers."""
