def rule(obs):
    """A rule with a typo: the key is `slots`."""
    return obs["slot"].sum(axis=1).argmax()
