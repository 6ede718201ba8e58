"""The urgent checks that find faults of clients: unroutable messages, leaks and consumer timeouts."""
