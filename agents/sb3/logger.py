"""The logger that an SB3 model and its callbacks see."""

from typing import Any

from stable_baselines3.common.logger import Logger


class ModelLogger(Logger):
    """A view of a run's logger that is dumped at SB3's `num_timesteps`, whereas the run's curves count decisions."""

    def __init__(self, run_logger: Logger, decisions_per_step: float) -> None:
        super().__init__(run_logger.dir, run_logger.output_formats)
        self.name_to_value = run_logger.name_to_value
        self.name_to_count = run_logger.name_to_count
        self.name_to_excluded = run_logger.name_to_excluded
        self._run_logger = run_logger
        self._decisions_per_step = decisions_per_step

    def record(self, key: str, value: Any, exclude: str | tuple[str, ...] | None = None) -> None:
        self._run_logger.record(key, value, exclude)

    def dump(self, step: int = 0) -> None:
        super().dump(round(step * self._decisions_per_step))
