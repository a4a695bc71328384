"""Options and help of `allocenv plan experts` and `allocenv data generate experts`; see `plan.py`."""

from pathlib import Path
from typing import Annotated

import typer


def plan_command(
    input: Annotated[
        Path, typer.Option(help="Tokens of each expert as CSV or JSON: one row a layer, or layer,expert,tokens.")
    ],
    gpus: Annotated[int, typer.Option(min=2, help="Number of GPUs that share the experts of a layer.")],
    current: Annotated[
        Path | None,
        typer.Option(help="Present placement: expert in each slot, one row a layer (default: as engines start)."),
    ] = None,
    spare: Annotated[
        int, typer.Option(min=0, help="Without --current: slots of a layer for redundant copies of experts.")
    ] = 0,
    groups: Annotated[int, typer.Option(min=1, help="Groups of experts in the model's router (n_group).")] = 1,
    nodes: Annotated[int, typer.Option(min=1, help="Nodes that the GPUs are in; each group stays on one.")] = 1,
    max_copies: Annotated[
        int | None,
        typer.Option(
            min=1, help="Maximum slots of a layer that get other weights (default: 64 with --current, else all)."
        ),
    ] = None,
    enough: Annotated[
        float, typer.Option(min=1, help="Make no further copies once the hottest GPU has this many mean loads.")
    ] = 1.005,
    out: Annotated[Path, typer.Option(help="Folder for plan.json and placement.json.")] = Path("out/experts-plan"),
) -> None:
    """Rebalance the experts of a mixture-of-experts model over its GPUs with few copies of weights.

    placement.json is the --current of the next plan, and what SGLang loads with --init-expert-location.
    """
    from allocenv.problems.experts.plan import PlanOptions, run_plan

    run_plan(input, current, PlanOptions(gpus, spare, max_copies, enough, groups, nodes), out)


def generate_command(
    out: Annotated[Path, typer.Option(help="Folder for loads.csv and placement.json.")] = Path("out/experts"),
    layers: Annotated[int, typer.Option(min=1, max=1000, help="Number of layers.")] = 12,
    drift: Annotated[str, typer.Option(help="How much the loads changed since the last rebalance: small or large.")] = (
        "large"
    ),
    seed: Annotated[int, typer.Option(min=0, help="Random seed.")] = 0,
) -> None:
    """Generate the loads and the placement of 256 experts with 32 further copies on 32 GPUs."""
    from allocenv.problems.experts.plan import run_generate

    run_generate(out, layers, drift, seed)
