"""Fetches a broker's definitions (queues, policies, bindings), less often than its metrics."""
