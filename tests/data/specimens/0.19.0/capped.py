import allocenv


class Capped(allocenv.PROBLEMS["vm"]):
    def forbidden(self, s):
        return s.used_cores + s.vm_cores[:, None] > 0.9 * s.cores
