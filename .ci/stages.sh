# What .ci/run and .ci/full share: their environment, and stages that are timed and can run side by side.
# shellcheck shell=bash

export OMP_NUM_THREADS=1
unset PYTHONDONTWRITEBYTECODE

# .ci/run samples these tests, and .ci/full runs them all. Each marker that is left out has a stage in .ci/full.
slow_tests='(slow or data) and not (long or ray or trl or server or kubernetes)'

# Like the cache of our kernels, these go by the content of files, so a clean clone can use what an earlier one left.
caches=${XDG_CACHE_HOME:-$HOME/.cache}/allocenv-ci
export MYPY_CACHE_DIR=$caches/mypy
export HYPOTHESIS_STORAGE_DIRECTORY=$caches/hypothesis

if ! command -v micromamba >/dev/null; then
    echo "$0 needs micromamba on the PATH, to get a torch without CUDA." >&2
    echo "Install it as https://mamba.readthedocs.io describes. \`make check test-all\` works without it." >&2
    exit 2
fi

# The times of each script's stages, and of each stage's tests, stay here for whoever wants to make them faster.
records=$PWD/out/ci
stage_times=$records/$(basename "$0").txt
mkdir -p "$records"
: >"$stage_times"

logs=$(mktemp -d)
background_jobs=()

# stage NAME COMMAND...: run a program, and record its time, its CPU time and whether it passed.
stage() {
    local name=$1 status=0 verdict=passed TIMEFORMAT='%0R %0U %0S' wall user system
    shift

    echo "=== $name"
    touch "$logs/$name.running"
    # In a subshell, since this shell would also count the background jobs that end meanwhile.
    (time TIMES=$records/$name.csv "$@" 2>&1) 2>"$logs/$name.time" || status=$?
    if [ "$status" -gt 128 ]; then
        verdict=STOPPED
    elif [ "$status" -ne 0 ]; then
        verdict=FAILED
    fi
    rm "$logs/$name.running"

    read -r wall user system < <(tail -n 1 "$logs/$name.time")
    printf '=== %-12s %5d s  %5d CPU s  %s\n' "$name" "$wall" $((user + system)) "$verdict" | tee -a "$stage_times"
    return "$status"
}

# in_background COMMAND...: start a command, and print its output in one piece when it ends.
in_background() {
    local log=$logs/${#background_jobs[@]}

    set -m # a process group of its own, so that `finish` reaches its children
    (
        "$@" </dev/null >"$log" 2>&1 &
        status=0
        wait $! || status=$?
        cat "$log"
        exit "$status"
    ) &
    set +m
    background_jobs+=($!)
}

# Wait for all that runs in the background, and fail if any of it did.
wait_for_background() {
    local status=0
    for job in "${background_jobs[@]}"; do
        wait "$job" || status=$?
    done
    return "$status"
}

finish() {
    for job in $(jobs -pr); do
        kill -- "-$job" 2>/dev/null || true
    done
    wait

    for mark in "$logs"/*.running; do
        [ ! -e "$mark" ] || printf '=== %-33s  STOPPED\n' "$(basename "$mark" .running)" >>"$stage_times"
    done
    printf '=== %-12s %5d s\n' total "$SECONDS" >>"$stage_times"
    echo
    cat "$stage_times"
    rm -rf "$logs"
}
trap finish EXIT
