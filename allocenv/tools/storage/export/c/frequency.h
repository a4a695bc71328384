/*
 * Which pages belong on a fast device? The policy `frequency` of allocenv.
 *
 * Every page has a count of its uses, which decays over time. A request is admitted if its pages are used more often
 * than the page that they would evict (Einziger et al., "TinyLFU", ACM Transactions on Storage, 2017). Old neighbours
 * leave together with that page, so that one I/O makes room for many.
 *
 * Call tier_init() once, and then for each request:
 *
 *     enum tier_target target = tier_place(&tier, &request);
 *
 *     while (tier_next_eviction(&tier, &run))
 *         copy_to_slow_device(run);
 *     serve(&request, target);
 *
 * C99 without heap or floating point. The caller must serialise the calls, and keep requests within the volume.
 */
#ifndef TIER_H
#define TIER_H

#include "config.h"

#define TIER_ONE_USE 16 /* counts are fixed-point numbers */
#define TIER_MAX_COUNT 0xffff
#define TIER_TICKS_PER_HALF_LIFE 8

struct tier_history {
    uint16_t count;
    uint16_t tick; /* when the count was stored; after a wrap-around, a stale count looks recent for a moment */
};

struct tier_policy {
    uint64_t pages_used; /* by all requests so far; the clock by which counts decay */
    uint16_t tick;
};

#include "pages.h"

/* Use counts */

static inline uint32_t tier_count(const struct tier *tier, uint32_t page)
{
    /* 256 * 2^(-tick / TIER_TICKS_PER_HALF_LIFE) */
    static const uint16_t decay[TIER_TICKS_PER_HALF_LIFE] = { 256, 235, 215, 197, 181, 166, 152, 140 };

    const struct tier_history *history = &tier->pages[page].history;
    uint16_t n_ticks = (uint16_t)(tier->policy.tick - history->tick);
    uint32_t n_half_lives = n_ticks / TIER_TICKS_PER_HALF_LIFE;

    if (n_half_lives >= 16)
        return 0;
    return ((uint32_t)history->count * decay[n_ticks % TIER_TICKS_PER_HALF_LIFE] / 256) >> n_half_lives;
}

static inline void tier_count_uses(struct tier *tier, struct tier_run run)
{
    uint64_t half_life = (uint64_t)TIER_HALF_LIFE * tier->capacity;

    tier->policy.pages_used += run.count;
    tier->policy.tick = (uint16_t)(tier->policy.pages_used * TIER_TICKS_PER_HALF_LIFE / half_life);

    for (uint32_t page = run.first; page < run.first + run.count; page++) {
        uint32_t count = tier_count(tier, page) + TIER_ONE_USE;

        tier->pages[page].history.count = (uint16_t)(count < TIER_MAX_COUNT ? count : TIER_MAX_COUNT);
        tier->pages[page].history.tick = tier->policy.tick;
    }
}

/* Admission */

static inline bool tier_should_admit(const struct tier *tier, const struct tier_request *request)
{
    struct tier_run run = request->pages;
    uint32_t n_missing = tier_count_missing(tier, run);
    uint64_t total = 0;

    if (n_missing == 0 || run.count > tier->capacity)
        return false;

    for (uint32_t page = run.first; page < run.first + run.count; page++) {
        if (!tier_is_fast(tier, page))
            total += tier_count(tier, page);
    }

    /* A write profits from the fast device at once, which is worth one more use. */
    uint64_t frequency = total / n_missing + (request->is_write ? TIER_ONE_USE : 0);

    if (tier->n_fast + n_missing <= tier->capacity)
        return frequency >= TIER_THRESHOLD_PERCENT * TIER_ONE_USE / 100;
    return frequency >= tier_count(tier, tier->oldest) + TIER_MARGIN_PERCENT * TIER_ONE_USE / 100;
}

/* Decide where a request is served. After TIER_FAST, tier_next_eviction() says how to make room for it. */
static inline enum tier_target tier_place(struct tier *tier, const struct tier_request *request)
{
    tier->now++;

    enum tier_target target = tier_should_admit(tier, request) ? TIER_FAST : TIER_STAY;

    tier_count_uses(tier, request->pages);
    tier_record_use(tier, request->pages, target);
    return target;
}

/* Eviction */

/* A neighbour leaves with the victim if it is at least a quarter as old. Pages of the current request never do. */
static inline bool tier_leaves_too(const struct tier *tier, uint32_t page, uint32_t victim_age)
{
    return tier_is_fast(tier, page) && tier_age(tier, page) > victim_age / 4;
}

/* If the fast device is over its capacity, return true and the next pages to move to the slow one. */
static inline bool tier_next_eviction(struct tier *tier, struct tier_run *run)
{
    if (tier->n_fast <= tier->capacity)
        return false;

    uint32_t victim_age = tier_age(tier, tier->oldest);

    *run = (struct tier_run){ .first = tier->oldest, .count = 1 };
    while (run->count < TIER_MAX_RUN_PAGES && tier_leaves_too(tier, run->first + run->count, victim_age))
        run->count++;
    while (run->count < TIER_MAX_RUN_PAGES && tier_leaves_too(tier, run->first - 1, victim_age)) {
        run->first--;
        run->count++;
    }

    tier_unlist_run(tier, *run);
    return true;
}

#endif /* TIER_H */
