"""Command-line options for `allocenv plan experts` and `allocenv data generate experts`."""

from pathlib import Path
from typing import Annotated

import typer


def plan_command(
    input: Annotated[
        Path, typer.Option(help="Token counts per expert as CSV or JSON: one row per layer, or layer,expert,tokens.")
    ],
    gpus: Annotated[int, typer.Option(min=2, help="Number of GPUs that share the experts of a layer.")],
    current: Annotated[
        Path | None,
        typer.Option(help="Current expert in each slot, one row per layer (default: experts in index order)."),
    ] = None,
    redundant_slots: Annotated[
        int, typer.Option("--spare", min=0, help="Without --current: extra slots per layer for redundant replicas.")
    ] = 0,
    groups: Annotated[int, typer.Option(min=1, help="Number of expert groups in the model's router (n_group).")] = 1,
    nodes: Annotated[int, typer.Option(min=1, help="Number of nodes; each expert group stays on a single node.")] = 1,
    max_copies: Annotated[
        int | None,
        typer.Option(min=1, help="Maximum weight copies per layer (default: 64 with --current, otherwise unlimited)."),
    ] = None,
    target_imbalance: Annotated[
        float,
        typer.Option("--enough", min=1, help="Stop copying at this imbalance (hottest GPU / mean load)."),
    ] = 1.005,
    out: Annotated[Path, typer.Option(help="Folder for plan.json and placement.json.")] = Path("out/experts-plan"),
) -> None:
    """Rebalance a mixture-of-experts model across its GPUs while copying as few expert weights as possible.

    Pass the resulting placement.json as --current to the next plan, or to SGLang with --init-expert-location.
    """
    from allocenv.problems.experts.plan.options import PlanOptions
    from allocenv.problems.experts.plan.planner import run_plan

    options = PlanOptions(
        gpus=gpus,
        redundant_slots=redundant_slots,
        max_copies=max_copies,
        target_imbalance=target_imbalance,
        groups=groups,
        nodes=nodes,
    )
    run_plan(input, current, options, out)


def generate_command(
    out: Annotated[Path, typer.Option(help="Folder for loads.csv and placement.json.")] = Path("out/experts"),
    layers: Annotated[int, typer.Option(min=1, max=1000, help="Number of layers.")] = 12,
    drift: Annotated[str, typer.Option(help="Load drift since the last rebalance: small or large.")] = "large",
    seed: Annotated[int, typer.Option(min=0, help="Random seed.")] = 0,
) -> None:
    """Generate example loads and a placement for 256 experts with 32 redundant replicas on 32 GPUs."""
    from allocenv.problems.experts.plan.example import run_generate

    run_generate(out, layers, drift, seed)
