"""Bounded number types for config fields. The bounds are checked when a config is read.

The upper bounds are far above any useful value. They only catch typos.
"""

from typing import Annotated, TypeAlias

from msgspec import Meta

#: A number of steps or checkpoints.
Count: TypeAlias = Annotated[int, Meta(ge=1, le=2**53)]
#: The size of something in memory, such as a batch or a buffer.
Size: TypeAlias = Annotated[int, Meta(ge=1, le=10_000_000)]
#: A probability, a discount factor or a fraction.
UnitInterval: TypeAlias = Annotated[float, Meta(ge=0, le=1)]
#: The weight of a term in a loss.
Coefficient: TypeAlias = Annotated[float, Meta(ge=0, le=1e3)]
#: A limit on the size of an update, such as PPO's clip range.
Threshold: TypeAlias = Annotated[float, Meta(ge=1e-9, le=1e3)]
LearningRate: TypeAlias = Annotated[float, Meta(ge=1e-30, le=1e3)]
