"""What alerts and problems share: the `health` analysis, a fault's identity, and stored findings and occurrences."""
