"""Bounded number types for config fields. The bounds are checked when a config is read.

The upper bounds are far above any useful value. They only catch typos.
"""

from typing import Annotated

from msgspec import Meta

#: A number of steps or checkpoints.
Count = Annotated[int, Meta(ge=1, le=2**53)]
#: The size of something in memory, such as a batch or a buffer.
Size = Annotated[int, Meta(ge=1, le=10_000_000)]
#: A probability, a discount factor or a fraction.
UnitInterval = Annotated[float, Meta(ge=0, le=1)]
#: The weight of a term in a loss.
Coefficient = Annotated[float, Meta(ge=0, le=1e3)]
#: A limit on the size of an update, such as PPO's clip range.
Threshold = Annotated[float, Meta(ge=1e-9, le=1e3)]
LearningRate = Annotated[float, Meta(ge=1e-30, le=1e3)]
