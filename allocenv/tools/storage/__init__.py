"""Tools for hybrid storage: advice on cache settings, policies as C headers, and device models from measurements."""
