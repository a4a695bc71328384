"""The rows of an evaluation, and their reduction to means, scores and verdicts."""
