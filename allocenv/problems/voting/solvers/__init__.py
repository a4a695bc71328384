"""Rules, a Gittins index and oracles that choose the question for the next sample."""
