"""A bar chart of the GPU loads before and after the rebalance."""

from typing import TYPE_CHECKING

from allocenv.problems.experts.balance import gpu_loads_for
from allocenv.problems.experts.model import State, gpu_loads

if TYPE_CHECKING:
    from matplotlib.figure import Figure


def plot_gpu_loads(state: State, row: int, n_gpus: int, title: str) -> "Figure":
    """Return a bar chart of one row."""
    from matplotlib.figure import Figure

    before = gpu_loads_for(state.loads[row], state.current[row], n_gpus)
    planned_loads = gpu_loads(state, row, n_gpus)

    figure = Figure(figsize=(7, 3), layout="constrained")
    axes = figure.subplots()
    axes.bar(range(n_gpus), before, color="0.8", label="before")
    axes.bar(range(n_gpus), planned_loads, width=0.4, label="as planned")
    axes.set(title=title, xlabel="GPU", ylabel="load / mean")
    axes.legend(loc="lower right")
    return figure
