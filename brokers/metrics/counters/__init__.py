"""How fresh a broker's counters are, and which of them omit traffic."""
