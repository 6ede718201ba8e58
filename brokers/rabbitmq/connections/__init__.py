"""The connections, publishers and consumers of a broker's clients."""
