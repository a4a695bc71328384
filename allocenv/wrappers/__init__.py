"""Thin adapters over one `Batch`: Gymnasium (`single`, `vector`), SB3 and PettingZoo; they hold no problem rules."""
