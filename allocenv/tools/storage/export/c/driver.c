/* The calls through which compiled.py replays a trace on an exported header. This file is not exported. */

#include "tier.h"

enum { MOVE_FIRST, MOVE_COUNT, MOVE_TARGET };

static struct tier tier;
static int64_t *last_move; /* where next_move() reports, indexed by the constants above */

int64_t fixed_bytes(void)
{
    return sizeof(struct tier);
}

int64_t page_bytes(void)
{
    return sizeof(struct tier_page);
}

void start(struct tier_page *pages, int64_t n_pages, int64_t capacity, int64_t *move)
{
    tier_init(&tier, pages, (uint32_t)n_pages, (uint32_t)capacity);
    last_move = move;
}

int64_t place(int64_t first, int64_t count, int64_t is_write, int64_t fast_wait_ns, int64_t slow_wait_ns)
{
    struct tier_request request = {
        .pages = { .first = (uint32_t)first, .count = (uint32_t)count },
        .is_write = is_write != 0,
        .fast_wait_ns = (uint64_t)fast_wait_ns,
        .slow_wait_ns = (uint64_t)slow_wait_ns,
    };

    return tier_place(&tier, &request);
}

/* Return whether there is another move: an idle move if the policy has them, and otherwise an eviction. */
int64_t next_move(int64_t idle_ns)
{
#ifdef TIER_MOVES_IN_IDLE_TIME
    struct tier_move move;

    if (!tier_next_idle_move(&tier, (uint64_t)idle_ns, &move))
        return 0;
#else
    struct {
        struct tier_run pages;
        enum tier_target target;
    } move = { .target = TIER_SLOW };

    (void)idle_ns;
    if (!tier_next_eviction(&tier, &move.pages))
        return 0;
#endif

    last_move[MOVE_FIRST] = move.pages.first;
    last_move[MOVE_COUNT] = move.pages.count;
    last_move[MOVE_TARGET] = move.target;
    return 1;
}

/* Decide on all requests and their moves without a simulation, so that the caller can time the policy alone. */
void decide_all(int64_t n_requests, const int64_t *first, const int64_t *count, const int64_t *is_write,
                const int64_t *idle_ns)
{
    for (int64_t i = 0; i < n_requests; i++) {
        place(first[i], count[i], is_write[i], 0, 0);
        while (next_move(idle_ns[i]))
            continue;
    }
}
