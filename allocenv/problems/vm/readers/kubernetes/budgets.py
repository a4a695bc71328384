"""PodDisruptionBudgets.

Sources: kubernetes.io/docs/concepts/workloads/pods/disruptions, and the API server's `pod/storage/eviction.go`.
"""

from collections import defaultdict
from collections.abc import Sequence

from allocenv.problems.vm.readers.fields import Field
from allocenv.problems.vm.readers.kubernetes.objects import Pod, Template, is_ready, name_of, namespace_of
from allocenv.problems.vm.readers.kubernetes.selectors import Selector, parse_selector, selects

TWO_BUDGETS = "are under two disruption budgets, so the API server refuses evictions"


class Budgets:
    """The disruption budgets of a cluster, each named namespace/name.

    Attributes:
        limits: how many pods of each budget may be evicted before their replacements are ready.
    """

    def __init__(self, items: Sequence[Field]) -> None:
        self.limits: dict[str, int] = {}
        self._pin_reasons: dict[str, str] = {}
        self._ignoring_unready: set[str] = set()  # the budgets that do not guard unready pods
        self._selectors = defaultdict[str, list[tuple[str, Selector]]](list)  # by namespace
        self._cache: dict[Template, list[str]] = {}

        for item in items:
            name = name_of(item)
            namespace = namespace_of(item)
            budget = f"{namespace}/{name}"

            self.limits[budget] = item.count("status", "disruptionsAllowed")
            if item.count("status", "observedGeneration") < item.count("metadata", "generation"):
                self._pin_reasons[budget] = f"are protected by budget {name}, whose state is out of date"
            elif self.limits[budget] < 1:
                self._pin_reasons[budget] = f"are protected by budget {name}, which allows no disruption now"

            is_met = item.count("status", "currentHealthy") >= item.count("status", "desiredHealthy") > 0
            if is_met or item.text("spec", "unhealthyPodEvictionPolicy") == "AlwaysAllow":
                self._ignoring_unready.add(budget)

            self._selectors[namespace].append((budget, parse_selector(item.find("spec", "selector"))))

    def budgets_of(self, pod: Pod) -> list[str]:
        """Return the budgets that the pod's eviction would count against."""
        if pod.template not in self._cache:
            self._cache[pod.template] = self._find_budgets(pod)
        return self._cache[pod.template]

    def pin_reason(self, pod: Pod) -> str:
        """Return why the API server would not evict the pod; empty if it would."""
        budgets = self.budgets_of(pod)
        if not budgets:
            return ""
        if len(budgets) > 1:
            return TWO_BUDGETS
        return self._pin_reasons.get(budgets[0], "")

    def _find_budgets(self, pod: Pod) -> list[str]:
        if pod.item.text("status", "phase") == "Pending":  # it has a node, but has not started
            return []

        budgets = [budget for budget, selector in self._selectors[pod.namespace] if selects(selector, pod.labels)]
        is_exempt = len(budgets) == 1 and budgets[0] in self._ignoring_unready and not is_ready(pod.item)
        return [] if is_exempt else budgets
