"""The config of each trial. A searched value means what it means in `--set`, so defaults follow it."""

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from allocenv.agents.config import ConfigError, RunConfig
from allocenv.agents.config.overrides import flatten_tables
from allocenv.agents.files.runs import CONFIG_FILE
from allocenv.agents.training.run_dir import CHANGEABLE_KEYS, first_difference
from allocenv.agents.training.validation import with_params_that_fit
from allocenv.agents.tuning.trials import Trial
from allocenv.utils.errors import UserError

#: Given values by dotted key, it returns the config that `train` would have with them as further overrides.
type Configure = Callable[[Mapping[str, Any]], RunConfig]

NEW_SEARCH_ADVICE = "Undo that, or start a new search with --set name=NAME"

_INCIDENTAL_KEYS = {*CHANGEABLE_KEYS, "train.reward_scale"}  # a run stores the scale that it has measured


@dataclass(frozen=True)
class TrialConfigs:
    """The configs of the trials of a search, whose own config is `searched`."""

    searched: RunConfig
    configure: Configure
    _by_number: dict[int, RunConfig] = field(default_factory=dict)

    @classmethod
    def continuing(
        cls, searched: RunConfig, configure: Configure, folder: Path, trials: Sequence[Trial]
    ) -> TrialConfigs:
        """Return the configs for a folder that may already hold trials.

        Raises:
            ConfigError: a trial's values would now give another config than the one with which it has run.
        """
        configs = cls(searched, configure)
        for trial in trials:
            has_run = not trial.is_config and (folder / trial.name / CONFIG_FILE).is_file()
            if has_run and (change := configs._change(trial, RunConfig.of_run(folder / trial.name))):
                statement = f"{change} has changed since this search began. {NEW_SEARCH_ADVICE}"
                raise ConfigError.saying(str(folder), statement)
        return configs

    def of(self, trial: Trial, ending: str) -> RunConfig:
        """Return a trial's config, with this ending to its name. Raises UserError if its values do not suit it."""
        if trial.number not in self._by_number:
            config = self.searched if trial.is_config else with_params_that_fit(self.configure(trial.values))
            self._by_number[trial.number] = config
        return replace(self._by_number[trial.number], name=f"{self.searched.name}-{ending}", search={})

    def validate_is_new(self, trial: Trial, trials: Sequence[Trial]) -> None:
        """Raise UserError if the trial's values do not suit the config, or give the same one as an earlier trial's."""
        recipe = self.of(trial, "").recipe
        for earlier in trials[: trial.number]:
            if earlier.objective is not None and self.of(earlier, "").recipe == recipe:
                raise UserError(
                    f"It would repeat {earlier.name}, since the values in which they differ have no effect."
                )

    def _change(self, trial: Trial, stored: RunConfig) -> str | None:
        """Return the first setting in which a trial's config differs from the stored one, if any."""
        try:
            config = self.of(trial, trial.name)
        except UserError:
            return f"the config of {trial.name}"

        key = first_difference(_settings(config), _settings(stored))
        return key and f"{key} in {trial.name}"


def _settings(config: RunConfig) -> dict[str, Any]:
    """Return the entries that a resumed run must keep, in a form that does not tell tuples from lists."""
    entries = flatten_tables(json.loads(config.recipe))
    return {key: value for key, value in entries.items() if key not in _INCIDENTAL_KEYS}
