/*
 * Which pages belong on a fast device? The policy `idle_migration` of allocenv.
 *
 * In idle time, the policy reads ahead of sequential reads, and demotes old pages to keep a reserve of free space.
 * Requests are admitted only into that space, so they never wait for an eviction. A write is admitted if the time that
 * it saves, queues included, is worth the wear; a read, if its first page is used often.
 *
 * Call tier_init() once, and then for each request:
 *
 *     serve(&request, tier_place(&tier, &request));
 *
 * Whenever both devices are idle, one move at a time:
 *
 *     if (tier_next_idle_move(&tier, ns_since_the_last_request_finished, &move))
 *         copy(move.pages, move.target);
 *
 * C99 without heap or floating point. The caller must serialise the calls, and keep requests within the volume.
 */
#ifndef TIER_H
#define TIER_H

#include "config.h"

#define TIER_MOVES_IN_IDLE_TIME 1

struct tier_history {
    uint8_t n_uses; /* saturates */
};

struct tier_policy {
    uint32_t read_ahead_page; /* the pages from here to read_ahead_end are still to be read ahead */
    uint32_t read_ahead_end;
};

#include "pages.h"

#include "times.h"

struct tier_move {
    struct tier_run pages;
    enum tier_target target;
};

/* Placement */

static inline enum tier_target tier_choose_target(const struct tier *tier, const struct tier_request *request)
{
    struct tier_run run = request->pages;
    uint32_t n_missing = tier_count_missing(tier, run);
    bool has_room = tier->n_fast + n_missing <= tier->capacity;

    if (!request->is_write) {
        bool is_hot = tier->pages[run.first].history.n_uses + 1 >= TIER_MIN_READ_USES;

        return is_hot && has_room && n_missing > 0 ? TIER_FAST : TIER_STAY;
    }

    uint64_t wear_ns = (uint64_t)run.count * TIER_WEAR_NS * TIER_WEAR_WEIGHT_PERCENT / 100;
    uint64_t fast_ns = request->fast_wait_ns + tier_fast_ns(true, run.count) + wear_ns;
    uint64_t slow_ns = request->slow_wait_ns + tier_slow_ns(true, run.count);

    return has_room && fast_ns < slow_ns ? TIER_FAST : TIER_SLOW;
}

/* A read is sequential if the page before it was used recently. */
static inline bool tier_is_sequential_read(const struct tier *tier, const struct tier_request *request)
{
    uint32_t first = request->pages.first;

    if (request->is_write || first == 0 || tier->pages[first - 1].history.n_uses == 0)
        return false;
    return tier_age(tier, first - 1) <= TIER_SEQUENTIAL_WINDOW;
}

/* Plan to read one more request of the same size, and a margin. Any earlier plan is dropped. */
static inline void tier_plan_read_ahead(struct tier *tier, const struct tier_request *request)
{
    uint32_t next_page = request->pages.first + request->pages.count;
    uint32_t n_pages = 0;

    if (tier_is_sequential_read(tier, request))
        n_pages = request->pages.count + TIER_READ_AHEAD_MARGIN;
    if (n_pages > TIER_MAX_READ_AHEAD_PAGES)
        n_pages = TIER_MAX_READ_AHEAD_PAGES;
    if (n_pages > tier->n_pages - next_page)
        n_pages = tier->n_pages - next_page;

    tier->policy.read_ahead_page = next_page;
    tier->policy.read_ahead_end = next_page + n_pages;
}

/* Decide where a request is served. */
static inline enum tier_target tier_place(struct tier *tier, const struct tier_request *request)
{
    struct tier_run run = request->pages;

    tier->now++;

    enum tier_target target = tier_choose_target(tier, request);

    tier_plan_read_ahead(tier, request);
    for (uint32_t page = run.first; page < run.first + run.count; page++) {
        if (tier->pages[page].history.n_uses < 0xff)
            tier->pages[page].history.n_uses++;
    }

    tier_record_use(tier, run, target);
    return target;
}

/* Idle time */

static inline bool tier_next_read_ahead(struct tier *tier, struct tier_run *run)
{
    uint32_t page = tier->policy.read_ahead_page;
    uint32_t end = tier->policy.read_ahead_end;

    while (page < end && tier_is_fast(tier, page))
        page++;

    *run = (struct tier_run){ .first = page, .count = 0 };
    while (page + run->count < end && !tier_is_fast(tier, page + run->count))
        run->count++;

    if (run->count == 0 || tier->n_fast + run->count > tier->capacity) {
        tier->policy.read_ahead_page = end;
        return false;
    }

    for (uint32_t promoted = page; promoted < page + run->count; promoted++)
        tier_make_newest(tier, promoted);
    tier->policy.read_ahead_page = page + run->count;
    return true;
}

/* Demote the least recently used page, with the following pages that are next in line, until the reserve is free. */
static inline bool tier_next_demotion(struct tier *tier, struct tier_run *run)
{
    uint64_t n_reserved = (uint64_t)tier->capacity * TIER_RESERVE_PERCENT / 100;

    if (tier->capacity - tier->n_fast >= n_reserved)
        return false;

    *run = (struct tier_run){ .first = tier->oldest, .count = 0 };
    while (run->count < TIER_MAX_DEMOTION_PAGES && tier->oldest == run->first + run->count) {
        tier_unlist(tier, tier->oldest);
        run->count++;
    }
    return true;
}

/* If there is something to do after this much idle time, return true and the next move. */
static inline bool tier_next_idle_move(struct tier *tier, uint64_t idle_ns, struct tier_move *move)
{
    if (tier_next_read_ahead(tier, &move->pages)) {
        move->target = TIER_FAST;
        return true;
    }

    move->target = TIER_SLOW;
    return idle_ns >= TIER_IDLE_NS && tier_next_demotion(tier, &move->pages);
}

#endif /* TIER_H */
