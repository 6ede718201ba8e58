"""The encrypted store for every message that Warren keeps."""
