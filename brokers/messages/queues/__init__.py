"""Fetches what Warren must know about a queue before it reads from it or publishes to it."""
