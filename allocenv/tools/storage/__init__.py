"""Tools for hybrid storage: advice on cache settings, and device models from measurements."""
