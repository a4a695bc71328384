"""Export of an agent for a user's problem as one ONNX file, which is delivered only if it decides as the agent does."""

import json
import logging
import os
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.metadata import version
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch.overrides import TorchFunctionMode

from allocenv.agents.cma_es.agent import CmaEsAgent
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.loading.view_policies import (
    LEGAL,
    NO_DECISION,
    ArrayViewPolicy,
    GraphViewPolicy,
    LinearViewPolicy,
    ViewPolicy,
)
from allocenv.agents.nn.threads import one_thread
from allocenv.agents.two_stage.agent import TwoStageAgent
from allocenv.agents.two_stage.graph.base_network import BaseGraphNetwork
from allocenv.core import Array
from allocenv.core.problem.episode import EpisodeProblem
from allocenv.core.problem.view import GROUPS, View
from allocenv.utils.code.imports import require
from allocenv.utils.errors import UserError, one_line
from allocenv.utils.files.io import write_atomically
from allocenv.utils.files.ownership import OutputFiles

OUTPUTS = ("item", "place")
PRODUCER = "allocenv export onnx"

N_CHECKED_EPISODES = 20
N_CHECKED_DECISIONS = 2_000  # the check begins no further episode after this many decisions
TRACED_SIZES = {"items": 7, "places": 3}  # any will do, apart from 0 and 1, which the tracer would take for fixed


def export_onnx(agent: TrainedAgent, file: Path) -> int:
    """Write an agent as an ONNX file, and return the number of decisions in which that was compared with it.

    The inputs are `legal`, as booleans, and each feature as `GROUP.NAME`, in float32. They have the shapes of the
    `View`. The outputs `item` and `place` are -1 if nothing is legal, or if a feature is not finite.

    Raises:
        UserError: the agent cannot be exported, or the file has decided otherwise. Then nothing is written.
    """
    # ONNX Runtime sends telemetry unless this is set before its first import (see its Privacy.md).
    os.environ.setdefault("ORT_DISABLE_TELEMETRY", "1")
    for module in ("onnx", "onnxscript", "onnxruntime"):
        require(module, extra="onnx", purpose="The export to ONNX")
    OutputFiles(file.name, PRODUCER).validate_folder(file.parent)

    problem = agent.training_record.usable_config.make_validation_problem()
    if not isinstance(problem, EpisodeProblem):
        reason = f"the file takes a `View`, and {agent.config.problem} is no EpisodeProblem"
        raise UserError(f"{agent.name} cannot be exported: {reason}. Use `allocenv export weights`.")

    content = _trace(agent, problem)
    with one_thread():
        n_decisions = _compare(agent, problem, content)
    write_atomically(file, content)
    return n_decisions


def inputs_of_view(view: View) -> dict[str, Array]:
    """Return the file's inputs."""
    features = {f"{group}.{name}": values for group in GROUPS for name, values in getattr(view, group).items()}
    return {LEGAL: view.legal} | {key: np.asarray(values, np.float32) for key, values in features.items()}


def _view_policy(agent: TrainedAgent) -> ViewPolicy:
    trainable = agent.build()
    if isinstance(trainable, CmaEsAgent):
        return LinearViewPolicy(trainable.policy())
    if not isinstance(trainable, TwoStageAgent):
        raise UserError(f"{agent.name} cannot be exported: expected two_stage or cma_es, got {agent.config.agent}.")

    network = trainable.network
    return GraphViewPolicy(network) if isinstance(network, BaseGraphNetwork) else ArrayViewPolicy(network)


def _trace(agent: TrainedAgent, problem: EpisodeProblem) -> bytes:
    """Return the content of the file."""
    policy = _view_policy(agent).eval()
    view = problem.checked_view(problem.first_state(problem.validation_instances(1)[0]))

    axes_by_group = {LEGAL: ("items", "places"), "pairs": ("items", "places"), "context": ()}

    # Torch writes the keys into the code that it generates, where a user's name may not be valid. So they are numbered.
    names = list(inputs_of_view(view))
    groups = [name.partition(".")[0] for name in names]
    axes = {
        group if group == LEGAL else f"{group}.{number}": axes_by_group.get(group, (group,))
        for number, group in enumerate(groups)
    }
    example = {key: torch.ones([TRACED_SIZES[axis] for axis in key_axes]) for key, key_axes in axes.items()}
    example[LEGAL] = example[LEGAL].bool()

    dimensions = {axis: torch.export.Dim(axis) for axis in TRACED_SIZES}
    shapes = {key: {index: dimensions[axis] for index, axis in enumerate(key_axes)} for key, key_axes in axes.items()}
    try:
        with _quiet(), torch.no_grad():
            # `torch.onnx.export` alone would fall back on fixed sizes.
            with _VectorsAsColumns():
                traced = torch.export.export(policy, (example,), dynamic_shapes=(shapes,))
            program: Any = torch.onnx.export(traced, input_names=names, output_names=OUTPUTS, verbose=False)
    except Exception as error:
        reason = f"torch cannot trace its network for all sizes ({one_line(str(error).strip(), 200)})"
        raise UserError(f"{agent.name} cannot be exported: {reason}.") from error

    for node in program.model.graph.all_nodes():
        node.metadata_props.clear()  # stack traces, with the paths of this machine
    program.model.producer_name = PRODUCER
    program.model.producer_version = version("allocenv")
    program.model.metadata_props["features"] = json.dumps({group: list(getattr(view, group)) for group in GROUPS})
    program.model.metadata_props["config"] = agent.config.to_toml()
    content: bytes = program.model_proto.SerializeToString()
    return content


class _VectorsAsColumns(TorchFunctionMode):
    """Traces `matrix @ vector` with a column, since ONNX Runtime 1.23 fails on it if the matrix has no rows."""

    def __torch_function__(self, function: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        if function in (torch.matmul, torch.Tensor.matmul, torch.Tensor.__matmul__) and args[1].ndim == 1:
            return function(args[0], args[1][:, None]).squeeze(-1)
        return function(*args, **(kwargs or {}))


def _compare(agent: TrainedAgent, problem: EpisodeProblem, content: bytes) -> int:
    """Follow the agent through some episodes, and ask the file at every state. Return the number of decisions."""
    import onnxruntime

    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = 1  # on a busy machine, idle threads slow each call down many times
    session = onnxruntime.InferenceSession(content, options, providers=["CPUExecutionProvider"])
    n_decisions = 0

    for instance in problem.validation_instances(N_CHECKED_EPISODES):
        state = problem.first_state(instance)
        for step in range(problem.max_steps):
            view = problem.checked_view(state)
            expected = agent.decide(view) if view.legal.any() else (NO_DECISION, NO_DECISION)
            found = tuple(map(int, session.run(OUTPUTS, inputs_of_view(view))))
            if found != expected:
                difference = f"at step {step} of an episode, the file chose {found}, and the agent {expected}"
                raise UserError(f"{agent.name} was not exported: {difference}. Serve it with `agent.decide`.")
            if not view.legal.any():
                break

            state = problem.next_state(state, *expected)
            n_decisions += 1

        if n_decisions >= N_CHECKED_DECISIONS:
            break
    return n_decisions


@contextmanager
def _quiet() -> Iterator[None]:
    """Hide the exporter's remarks on its own workings, such as on packages that it could also have used."""
    logging.disable(logging.ERROR)
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            yield
    finally:
        logging.disable(logging.NOTSET)
