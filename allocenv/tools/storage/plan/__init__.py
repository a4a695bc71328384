"""Recommendation of cache settings for a block trace: `allocenv plan storage`."""
