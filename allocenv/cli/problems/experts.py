"""Options and help of `allocenv plan experts` and `allocenv data generate experts`."""

from pathlib import Path
from typing import Annotated

import typer


def plan_command(
    input: Annotated[
        Path, typer.Option(help="Tokens of each expert as CSV or JSON: one row per layer, or layer,expert,tokens.")
    ],
    gpus: Annotated[int, typer.Option(min=2, help="Number of GPUs that share the experts of a layer.")],
    current: Annotated[
        Path | None,
        typer.Option(help="Current expert in each slot, one row per layer (default: as engines start)."),
    ] = None,
    spare: Annotated[
        int, typer.Option(min=0, help="Without --current: slots per layer for redundant replicas of experts.")
    ] = 0,
    groups: Annotated[int, typer.Option(min=1, help="Groups of experts in the model's router (n_group).")] = 1,
    nodes: Annotated[int, typer.Option(min=1, help="Number of nodes; each group of experts stays on one.")] = 1,
    max_copies: Annotated[
        int | None,
        typer.Option(
            min=1, help="Maximum slots per layer that get new weights (default: 64 with --current, else all)."
        ),
    ] = None,
    enough: Annotated[
        float, typer.Option(min=1, help="Stop copying once the hottest GPU has this multiple of the mean load.")
    ] = 1.005,
    out: Annotated[Path, typer.Option(help="Folder for plan.json and placement.json.")] = Path("out/experts-plan"),
) -> None:
    """Rebalance the experts of a mixture-of-experts model over its GPUs with few copies of weights.

    placement.json is the --current of the next plan, and what SGLang loads with --init-expert-location.
    """
    from allocenv.problems.experts.plan.options import PlanOptions
    from allocenv.problems.experts.plan.planner import run_plan

    options = PlanOptions(gpus=gpus, spare=spare, max_copies=max_copies, enough=enough, groups=groups, nodes=nodes)
    run_plan(input, current, options, out)


def generate_command(
    out: Annotated[Path, typer.Option(help="Folder for loads.csv and placement.json.")] = Path("out/experts"),
    layers: Annotated[int, typer.Option(min=1, max=1000, help="Number of layers.")] = 12,
    drift: Annotated[str, typer.Option(help="Drift of the loads since the last rebalance: small or large.")] = "large",
    seed: Annotated[int, typer.Option(min=0, help="Random seed.")] = 0,
) -> None:
    """Generate the loads and the placement of 256 experts with 32 redundant replicas on 32 GPUs."""
    from allocenv.problems.experts.plan.example import run_generate

    run_generate(out, layers, drift, seed)
