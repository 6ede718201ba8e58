"""The stored findings and occurrences that detection, alerts and problems share, and a fault's identity."""
