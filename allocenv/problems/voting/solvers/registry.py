"""The solvers of voting by name."""

from functools import partial

from allocenv.core.solving.rollout import Policy, policy_spec
from allocenv.core.solving.solver import ORACLE, SolverSpec
from allocenv.problems.voting.problem import Voting
from allocenv.problems.voting.solvers import rules
from allocenv.problems.voting.solvers.gittins import gittins
from allocenv.problems.voting.solvers.policies import RulePolicy, oracle_exact, oracle_ttspm

#: For `allocenv list`.
DESCRIPTIONS = {
    "one_sample": "gives every question a single sample",
    "self_consistency": "gives every question equally many samples (arXiv 2203.11171)",
    "esc": "stops at the first window of equal answers (arXiv 2401.10480)",
    "adaptive_consistency": "stops once the leading answer is clear (arXiv 2305.11860)",
    "ttspm": "follows the estimated gain of one more sample (arXiv 2505.20522)",
    "index": "prefers questions with a close vote, and with few and short samples",
    "index_vote": "is index with the weights of `allocenv vote`",
    "gittins": "follows the Gittins index of synthetic questions (Gittins, 1979)",
    "oracle_ttspm": "is ttspm with the true success rates, as it was published",
    "oracle_exact": "knows all samples in advance, so that no plan is better",
}


def policies_for(problem: Voting) -> dict[str, Policy]:
    """Return the policies by name. All of them submit answers by the problem's `selection`."""
    return {
        "one_sample": RulePolicy(partial(rules.self_consistency, n_samples=1)),
        "self_consistency": RulePolicy(rules.self_consistency),
        "esc": RulePolicy(rules.esc),
        "adaptive_consistency": RulePolicy(rules.adaptive_consistency),
        "ttspm": RulePolicy(partial(rules.ttspm, price=problem.price)),
        "index": RulePolicy(partial(rules.index, price=problem.price, weights=rules.ENVIRONMENT_WEIGHTS)),
        "index_vote": RulePolicy(partial(rules.index, price=problem.price)),
        "gittins": RulePolicy(partial(gittins, price=problem.price)),
        "oracle_ttspm": oracle_ttspm,
        "oracle_exact": oracle_exact,
    }


def solvers_for(problem: Voting) -> dict[str, SolverSpec]:
    """Return the solvers by name."""
    solvers = {}
    for name, policy in policies_for(problem).items():
        solvers[name] = policy_spec(policy, name)
        if name.startswith(ORACLE):  # it knows which questions are not worth a single sample
            solvers[name] = solvers[name]._replace(role="none", interface={"first_round": False})
    return solvers
