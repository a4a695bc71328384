"""All allocation rules by name. Only those whose names start with `oracle_` use the true success rates."""

from allocenv.core.comparison import MethodSpec
from allocenv.core.solver import ORACLE
from allocenv.problems.budget.estimators import DiscountedBeta, ItemResponse
from allocenv.problems.budget.solvers.rules.base import Rule, TrueRatesFn
from allocenv.problems.budget.solvers.rules.cero import Cero
from allocenv.problems.budget.solvers.rules.expected_value import DoubleEvidence, ExpectedValue, KnownRates
from allocenv.problems.budget.solvers.rules.gvm import Gvm
from allocenv.problems.budget.solvers.rules.knapsack_rl import KnapsackRL
from allocenv.problems.budget.solvers.rules.pilot_commit import PilotCommit
from allocenv.problems.budget.solvers.rules.reinforce_ada import ReinforceAda
from allocenv.problems.budget.solvers.rules.uniform import DapoFilter, Uniform
from allocenv.problems.budget.values import VALUES
from allocenv.utils.errors import UserError

#: Each description ends with the arXiv number of its source.
RULES = {
    "uniform": MethodSpec(
        lambda n_prompts, true_rates_fn: Uniform(),
        "the same group size for every prompt (GRPO, 2402.03300)",
    ),
    "dapo": MethodSpec(
        lambda n_prompts, true_rates_fn: DapoFilter(),
        "equal groups; other prompts replace those without a gradient (DAPO, 2503.14476)",
    ),
    "knapsack_rl": MethodSpec(
        lambda n_prompts, true_rates_fn: KnapsackRL(n_prompts),
        "knapsack at the mean of the latest 16 rewards, as published (Knapsack RL, 2509.25849)",
    ),
    "gvm": MethodSpec(
        lambda n_prompts, true_rates_fn: Gvm(n_prompts),
        "rollouts in proportion to 1 / sqrt(p + a/p) for prompts that were solved (GVM-RAFT, 2505.02391)",
    ),
    "reinforce_ada_positive": MethodSpec(
        lambda n_prompts, true_rates_fn: ReinforceAda(balanced=False),
        "rounds until 2 rollouts are correct (Reinforce-Ada, 2510.04996)",
    ),
    "reinforce_ada_balance": MethodSpec(
        lambda n_prompts, true_rates_fn: ReinforceAda(balanced=True),
        "rounds until 2 rollouts are correct and 2 are wrong (Reinforce-Ada, 2510.04996)",
    ),
    "vip": MethodSpec(
        lambda n_prompts, true_rates_fn: ExpectedValue(DiscountedBeta(n_prompts), VALUES["variance"]),
        "minimum gradient variance, with Beta posteriors instead of a Gaussian process (VIP, 2602.01601)",
    ),
    "hora": MethodSpec(
        lambda n_prompts, true_rates_fn: ExpectedValue(DiscountedBeta(n_prompts), VALUES["hit"], min_fraction=0.5),
        "half the mean group size for all; the rest maximises the prompts solved at least once (HORA, 2605.07114)",
    ),
    "pilot_commit": MethodSpec(
        lambda n_prompts, true_rates_fn: PilotCommit(),
        "a pilot of 16 rollouts; then skip, defer or commit 48 more (Pilot-Commit, 2605.26606)",
    ),
    "cero": MethodSpec(
        lambda n_prompts, true_rates_fn: Cero(n_prompts),
        "logarithmic utility of the rollouts over all epochs (after CERO, 2606.05606)",
    ),
    "posterior": MethodSpec(
        lambda n_prompts, true_rates_fn: ExpectedValue(DiscountedBeta(n_prompts), VALUES["infogain"]),
        "exact knapsack under a discounted Beta posterior for each prompt (ours; value: 2509.25849)",
    ),
    "rasch": MethodSpec(
        lambda n_prompts, true_rates_fn: ExpectedValue(ItemResponse(n_prompts), VALUES["infogain"]),
        "exact knapsack under an item-response model with one common ability (ours; value: 2509.25849)",
    ),
    "oracle_rasch_twice": MethodSpec(
        lambda n_prompts, true_rates_fn: DoubleEvidence(ItemResponse(n_prompts), VALUES["infogain"], true_rates_fn),
        "`rasch` with the outcomes of twice as many rollouts (ours; value: 2509.25849)",
    ),
    "oracle_exact": MethodSpec(
        lambda n_prompts, true_rates_fn: KnownRates(VALUES["infogain"], true_rates_fn),
        "exact knapsack at the true success rates (value: 2509.25849)",
    ),
}


def make_rule(name: str, n_prompts: int, true_rates_fn: TrueRatesFn | None = None) -> Rule:
    """Return a new rule for the prompts 0 to `n_prompts - 1`.

    Raises:
        ValueError: the name is not in RULES, or it names an oracle and `true_rates_fn` is missing.
    """
    if name not in RULES:
        raise UserError(f"Expected a rule among {', '.join(RULES)}, got {name!r}.")
    if name.startswith(ORACLE) and true_rates_fn is None:
        raise UserError(f"Expected the true rates for the rule `{name}`, got none.")

    rule: Rule = RULES[name].make(n_prompts, true_rates_fn)
    return rule
