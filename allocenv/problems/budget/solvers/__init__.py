"""The tuned rule (`value_per_token`), and the baselines that `registry` lists."""
