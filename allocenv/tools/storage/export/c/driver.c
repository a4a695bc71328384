/* The calls through which compiled.py replays a trace on an exported header. This file is not exported. */

#include "tier.h"

enum { RUN_FIRST, RUN_COUNT };

static struct tier tier;
static int64_t *last_eviction; /* where next_eviction() reports, indexed by the constants above */

int64_t fixed_bytes(void)
{
    return sizeof(struct tier);
}

int64_t page_bytes(void)
{
    return sizeof(struct tier_page);
}

void start(struct tier_page *pages, int64_t n_pages, int64_t capacity, int64_t *eviction)
{
    tier_init(&tier, pages, (uint32_t)n_pages, (uint32_t)capacity);
    last_eviction = eviction;
}

int64_t place(int64_t first, int64_t count, int64_t is_write)
{
    struct tier_request request = {
        .pages = { .first = (uint32_t)first, .count = (uint32_t)count },
        .is_write = is_write != 0,
    };

    return tier_place(&tier, &request);
}

/* Return whether another run of pages has to be evicted. */
int64_t next_eviction(void)
{
    struct tier_run run;

    if (!tier_next_eviction(&tier, &run))
        return 0;

    last_eviction[RUN_FIRST] = run.first;
    last_eviction[RUN_COUNT] = run.count;
    return 1;
}

/* Decide on all requests and their evictions without a simulation, so that the caller can time the policy alone. */
void decide_all(int64_t n_requests, const int64_t *first, const int64_t *count, const int64_t *is_write)
{
    for (int64_t i = 0; i < n_requests; i++) {
        place(first[i], count[i], is_write[i]);
        while (next_eviction())
            continue;
    }
}
