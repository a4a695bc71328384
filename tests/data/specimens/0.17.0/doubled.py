import allocenv


class Doubled(allocenv.PROBLEMS["storage"]):
    def shape_reward(self, step):
        return 2 * step.reward
