"""Makes a poll's requests: detects the broker's capabilities, finds its nodes and fetches metrics."""
