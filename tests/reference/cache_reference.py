"""S3-FIFO the slow and obvious way, written from the paper. Every list runs from the oldest page to the newest."""

NO_PAGE = -1
MAX_HITS = 3
MIN_HITS_FOR_MAIN = 2


class SlowS3Fifo:
    """SOSP 2023, algorithm 1. The ghost queue has 90% of the capacity, and the small queue at least one page."""

    def __init__(self, capacity: int) -> None:
        self.capacity = capacity
        self.small_capacity = max(1, capacity // 10)
        self.ghost_capacity = capacity * 9 // 10

        self.small: list[int] = []
        self.main: list[int] = []
        self.ghosts: list[int] = []
        self.hits: dict[int, int] = {}

    @property
    def held(self) -> set[int]:
        return {*self.small, *self.main}

    def access(self, page: int) -> int:
        """Access a page, and return the evicted page or NO_PAGE."""
        if page in self.held:
            self.hits[page] = min(MAX_HITS, self.hits[page] + 1)
            return NO_PAGE

        is_ghost = page in self.ghosts
        if is_ghost:
            self.ghosts.remove(page)
        victim = self.evict() if len(self.held) == self.capacity else NO_PAGE

        (self.main if is_ghost else self.small).append(page)
        self.hits[page] = 0
        return victim

    def evict(self) -> int:
        if len(self.main) <= self.capacity - self.small_capacity:
            while self.small:
                page = self.small.pop(0)
                if self.hits[page] < MIN_HITS_FOR_MAIN:
                    self.add_ghost(page)
                    return page
                self.hits[page] = 0
                self.main.append(page)

        while self.hits[page := self.main.pop(0)] > 0:
            self.hits[page] -= 1
            self.main.append(page)
        return page

    def add_ghost(self, page: int) -> None:
        self.ghosts.append(page)
        if len(self.ghosts) > self.ghost_capacity:
            self.ghosts.pop(0)
