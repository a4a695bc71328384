"""Checks before a run starts that its training, validation and test data are separate."""

from allocenv.agents.config import RunConfig, build_problem
from allocenv.agents.data.exposure import Exposure
from allocenv.agents.data.training_data import RunData, Split
from allocenv.agents.data.training_record import TrainingRecord
from allocenv.core.instances.instance_sets import INSTANCES_PER_SET, TEST
from allocenv.core.instances.own_data import all_instances
from allocenv.utils.display.log import warn_once
from allocenv.utils.errors import InputError


def validate_test_data(config: RunConfig, data: RunData) -> None:
    """Raise InputError if what `train --input` has held out cannot be read, or would make the test unfair."""
    if config.input is None or not data.test:
        return

    problem = build_problem(config.problem, data.test_params(config.params), config.name)
    members = list(problem.instance_set(TEST))

    exposures = data.history.exposures(problem, [instance for _, instance in members])
    if not (highest := max(exposures)).is_fair:
        label, _ = members[exposures.index(highest)]
        when = "" if config.init is None else f", now or in {config.init}"
        statement = f"the test would repeat data that the agent is {highest.name.lower()} on{when}. It is in {label}"
        raise InputError.saying(config.input, f"{statement}. Remove the repeated data from the input")


def warn_of_seen_validation(config: RunConfig, data: RunData) -> None:
    """Warn if a run has validation data of its own, which is partly its training data."""
    if "source" not in config.train_params or not (data.train or data.validation):
        return

    validation_problem = config.make_validation_problem()
    if data.validation and data.split is not Split.HALVES:
        instances = list(all_instances(validation_problem))
    else:
        instances = validation_problem.validation_instances(INSTANCES_PER_SET)

    exposures = TrainingRecord(config.name, config, None, data, config.environment).exposures(
        validation_problem, instances
    )
    if n_shared := exposures.count(Exposure.TRAINED):
        warn_once(
            f"Warning: {n_shared} of the {len(instances)} validation instances overlap with the training data, so the "
            "validation scores will be too high. Remove the repeated data from one of the two."
        )
