"""Each kind of class and function that allocenv takes, in today's Python, through `train`, `tune` and `evaluate`.

Run as a script, it sends its own definitions to the workers. With its own name as the argument, it imports them.
"""

import enum
import functools
import importlib
import json
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Annotated, ClassVar, NamedTuple, NewType, Protocol

import numpy as np
import torch

import allocenv

if TYPE_CHECKING:
    from collections.abc import Mapping

    from numpy.random import Generator
    from numpy.typing import NDArray
    from torch import Tensor

    from allocenv import View, Widths

type Count = Annotated[int, "count"]
type Pair[T] = tuple[T, T]
type Weights = NDArray[np.float64]
Index = NewType("Index", int)

VM = allocenv.PROBLEMS["vm"]
SMALL = {"n_pms": 4, "max_moves": 2}


class Size(enum.Enum):
    SMALL = 1
    LARGE = 2


class Priced(Protocol):
    def price(self, weights: NDArray) -> float: ...


class Box[T: View](NamedTuple):
    content: T


@functools.cache
def closed(n_machines: Count, first: Index) -> NDArray:
    return np.arange(n_machines) == first if first < n_machines else closed(n_machines, first - 1)


@functools.singledispatch
def head(values: NDArray) -> NDArray:
    return values[:2]


@head.register(list)
def _(values: list) -> NDArray:
    return head(np.array(values))


def largest[T: NDArray, *Ts, **P](values: T) -> T:
    match Size(min(len(values), 2)):
        case Size.SMALL:
            return values
        case _:
            return head(sorted(Box(values).content, reverse=True))


@dataclass(slots=True)
class State[W: NDArray]:
    weights: W
    is_open: NDArray
    cost: float = 0.0


@dataclass(frozen=True)
class Pick(allocenv.EpisodeProblem):
    n: Count = 4
    bounds: Pair[float] = (0.0, 1.0)
    tariff: Tariff | None = None
    scale: Tensor | float = 1.0
    minimises: ClassVar[str] = "cost"
    fully_observable = True

    @functools.cached_property
    def width(self) -> Tensor:
        return self.bounds[1] - self.bounds[0]

    def sample_instance(self, rng: Generator) -> Weights:
        return self.width * rng.random(self.n)

    def resample_future(self, instance: Weights, rng: Generator) -> Weights | None:
        return None

    def start(self, instance: Weights) -> State[NDArray]:
        return State(instance, np.ones(self.n, bool))

    def decide(self, state: State[NDArray], item: Index, place: Index) -> None:
        state.cost += self.scale * (self.tariff or Tariff()).price(state.weights[state.is_open])
        state.is_open[item] = False

    def view(self, state: State[NDArray]) -> View:
        return allocenv.View(legal=state.is_open[:, None], cost=state.cost, items={"weight": state.weights})


class Tariff(Priced):
    rate: Tensor = 2.0

    @staticmethod
    @functools.lru_cache(maxsize=4)
    def surcharge(n_items: Count) -> Tensor:
        return 0.1 * n_items

    def price(self, weights: NDArray) -> float:
        return float(self.rate * largest(weights).sum() + self.surcharge(len(weights)))


@dataclass(frozen=True)
class Closed(VM):
    machines: Sequence[int] = (0,)
    labels: Mapping[str, int] | None = field(default=None)

    def forbidden(self, s: View) -> NDArray:
        return closed(len(s.cores), self.machines[0])[None]

    def extra_bin_features(self, obs: Mapping[str, NDArray], state: Mapping[str, NDArray]) -> Mapping[str, NDArray]:
        return {"VMs": state["alloc.n_held"][:]}

    def shape_reward(self, step: View) -> Tensor:
        return 2 * step.reward


def clusters(rng: Generator) -> View:
    cluster = VM(**SMALL).sample_instance(rng)
    return replace(cluster, movable=rng.random(cluster.n_vms) < 0.9)


def heaviest(state: State[NDArray], view: View) -> NDArray:
    return state.weights[:, None]


def first_legal(obs: dict[str, NDArray]) -> Index:
    return obs["action_mask"][:].argmax()


class Scores(torch.nn.Module):
    def forward(self, obs: Mapping[str, Tensor]) -> Tensor:
        return obs["action_mask"].float()


class Predictor:
    def predict(self, obs: Mapping[str, NDArray], *args: Tensor, **kwargs: Tensor) -> tuple[NDArray, None]:
        return obs["action_mask"].argmax(-1), None


class Graph(allocenv.GraphNetwork):
    def __init__(self, schema: Widths, **sizes: Count) -> None:
        super().__init__(schema, **sizes)


class Tree(allocenv.TwoStageNetwork):
    def __init__(self, widths: Widths, **sizes: Count) -> None:
        super().__init__(widths, **sizes)


class Optimizer(torch.optim.SGD):
    def __init__(self, params: Mapping[str, Tensor], lr: Tensor = 0.1) -> None:
        super().__init__(params, lr)


class Loss(allocenv.PPO):
    def loss(self, batch: View) -> Tensor:
        return 2 * super().loss(batch)


class Algorithm(allocenv.MaskablePPO):
    def __init__(self, *args: Tensor, bonus: Tensor | float = 0.01, **kwargs: Tensor) -> None:
        super().__init__(*args, **kwargs)
        self.bonus = bonus


class Policy(allocenv.SetPolicy):
    def __init__(self, *args: Tensor, **kwargs: Tensor) -> None:
        super().__init__(*args, **kwargs)


class Agent(allocenv.TwoStageAgent):
    @dataclass(frozen=True)
    class Params(allocenv.TwoStageAgent.Params):
        weight: Tensor | float = 1.0

    def run_iteration(self, *args: Tensor, **kwargs: Tensor) -> Mapping[str, Tensor]:
        return super().run_iteration(*args, **kwargs)


def main(module: str) -> None:
    own = importlib.import_module(module)
    brief = {"train.n_envs": 2, "train.n_eval_episodes": 2, "train.figures": False}
    brief |= {"agent_params.n_steps": 4, "agent_params.batch_size": 8}

    def named(**classes: str) -> dict[str, str]:
        return {f"agent_params.{key}": f"{module}:{name}" for key, name in classes.items()}

    agent = {"agent": f"{module}:Agent", "agent_params.weight": 0.5, "source": f"{module}:clusters"}
    settings = {
        f"{module}:Pick/two_stage": {"bounds": [0, 2], "scale": 2.0} | named(network="Graph", algorithm="Loss"),
        f"{module}:Closed/vmr2l": SMALL | {"machines": [1]} | named(network="Tree", optimizer="Optimizer"),
        f"vm/{module}:Algorithm": SMALL | {"agent_params.bonus": 0.1} | named(policy="Policy"),
        "vm/two_stage": {"max_moves": 2} | agent,
    }
    for index, (config, overrides) in enumerate(settings.items()):
        common = {"steps": 8, "processes": 2, "progress": False}
        allocenv.train(config, overrides=brief | overrides, seeds=2, out=f"runs/{index}", **common)
        allocenv.evaluate(f"runs/{index}", against="naive", limit=2, processes=2, progress=False)

        if module != "__main__":  # a search is a command, which is started twice for two processes
            entries = brief | overrides | {"train.total_steps": 8}
            options = [f"--set={key}={json.dumps(value)}" for key, value in entries.items()]
            command = [sys.executable, "-m", "allocenv", "tune", config, "--trials=2", f"--out=tuned/{index}", *options]
            searches = [subprocess.Popen(command) for _ in range(2)]
            assert [search.wait() for search in searches] == [0, 0]

    heuristics = {"function": own.first_legal, "module": own.Scores(), "object": own.Predictor()}
    for problem, agents in ((own.Pick(), {"rule": own.heaviest}), (own.Closed(**SMALL), heuristics)):
        tables = [allocenv.evaluate(problem, agents, against="naive", limit=8, processes=n).to_pandas() for n in (1, 2)]
        assert tables[0]["objective"].equals(tables[1]["objective"])


if __name__ == "__main__":
    main(sys.argv[-1] if sys.argv[1:] else "__main__")
