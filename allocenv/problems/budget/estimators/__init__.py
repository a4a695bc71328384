"""Estimators of the success rates of prompts, which drift during training."""

from allocenv.problems.budget.estimators.base import Estimator
from allocenv.problems.budget.estimators.discounted_beta import DiscountedBeta
from allocenv.problems.budget.estimators.item_response import ItemResponse
from allocenv.problems.budget.estimators.last_rewards import LastRewards

__all__ = ["DiscountedBeta", "Estimator", "ItemResponse", "LastRewards"]
