"""Whether the instances of an evaluation are new to each row that has trained weights."""

from collections.abc import Mapping, Sequence

from allocenv.agents.data.exposure import Exposure
from allocenv.agents.data.stored import exported_data
from allocenv.agents.files.model_cards import model_cards, weights_file
from allocenv.core.instances.instance_sets import VALIDATION, full_name
from allocenv.core.instances.origin import SYNTHETIC
from allocenv.evaluation.inputs.setting import Setting
from allocenv.evaluation.running.job import EvaluationJob
from allocenv.problems.registry import spec_of
from allocenv.utils.notes import Note, Weight


def find_exposures(job: EvaluationJob) -> dict[str, list[Exposure]]:
    """Return each row's exposure to each instance, if its training is known. Of several seeds, the highest counts."""
    setting = job.setting
    instances = [instance for _, instance in setting.instances]
    lowest = Exposure.VALIDATED if _is_validation_set(setting) else Exposure.NONE

    exposures: dict[str, list[Exposure]] = {}
    for name, runs in job.agents.items():
        records = [agent.training_record for agent in runs if agent.training_record]
        by_seed = [record.exposures(setting.problem, instances, setting.is_generated) for record in records]
        if by_seed:
            highest = [max(lowest, *of_instance) for of_instance in zip(*by_seed, strict=True)]
            exposures |= {row: highest for row in (name, *job.search_rows(name)) if row in job.methods}

    for row, method in job.methods.items():
        if method.pretrained:
            exposures[row] = _pretrained_exposures(method.pretrained, setting)
    return exposures


def exposure_cautions(setting: Setting, exposures: Mapping[str, Sequence[Exposure]]) -> list[Note]:
    """Return a caution for each exposed row. One that was trained on the instances gets a warning instead."""
    texts = (_describe_exposure(setting, row, by_instance) for row, by_instance in exposures.items())
    return [Note(text, Weight.CAUTION) for text in texts if text]


def _describe_exposure(setting: Setting, row: str, by_instance: Sequence[Exposure]) -> str:
    exposure = max(by_instance)
    subject = f"{by_instance.count(exposure)} of these instances overlap"

    if exposure is Exposure.VALIDATED and _is_validation_set(setting):
        return f"the checkpoint of {row} was selected on these instances, so it gets no verdict."
    if exposure is Exposure.VALIDATED:
        advice = "Name your test data with --instances"
        return f"{subject} with the validation data of {row}, so it gets no verdict. {advice}."
    if exposure is Exposure.NEAR_COPY:
        parts_name = spec_of(setting.problem).own_data.parts_name
        consequence = "The result may not hold for data that differs more"
        return f"{subject} with a training file of {row} in many {parts_name}. {consequence}."
    if exposure is Exposure.UNKNOWN:
        return f"not all training data of {row} is known, so nothing shows that these instances are new to it."
    return ""


def _pretrained_exposures(name: str, setting: Setting) -> list[Exposure]:
    """Return the exposures of a pretrained agent from its card alone, since reading its config would import torch."""
    card = model_cards()[name]
    instances = [instance for _, instance in setting.instances]

    if setting.origin != SYNTHETIC:
        return exported_data(card, weights_file(name)).history.exposures(setting.problem, instances)

    is_its_validation = _is_validation_set(setting) and setting.params.items() <= card["config"]["params"].items()
    return len(instances) * [Exposure.VALIDATED if is_its_validation else Exposure.NONE]


def _is_validation_set(setting: Setting) -> bool:
    return setting.set_name == full_name(VALIDATION, spec_of(setting.problem).instance_set_version)
