"""The two-stage network layer by layer and bin by bin, on one instance: nothing is multiplied out, nothing is kept."""

import torch

from allocenv.agents.two_stage.kernels import CLIP, FORBIDDEN


def judged(net, slots, bins, slot_bin, context, slot_mask, chosen, features, placement_mask):
    """Return the logits of the slots [S], those of the chosen slot's placements [L], and the value."""
    real, scale, nothing = (bins != 0).any(1), net.width**-0.5, torch.zeros(net.width)
    slots, updated = net.embed_slot(slots), []
    for n, bin_ in enumerate(net.embed_bin(bins)):
        key, value = net.slot_key_value(slots[slot_bin == n]).chunk(2, 1)
        message = (key @ net.bin_query(bin_) * scale).clamp(-CLIP, CLIP).softmax(0) @ value
        updated.append(bin_ + net.update_bin(torch.cat([bin_, message])))
    bins = torch.stack(updated)
    above = torch.stack([bins[n] if n >= 0 else nothing for n in slot_bin])
    slots = slots + net.update_slot(torch.cat([slots, above], 1))

    key, value = net.bin_key_value(bins).chunk(2, 1)
    views = [(key @ query * scale).where(real, FORBIDDEN).softmax(0) @ value for query in net.queries]
    whole = net.view(torch.cat([*views, bins[real].mean(0) if real.any() else nothing, context]))

    first = net.slot_out((net.slot_hidden(slots) + net.slot_view(whole)).relu())[:, 0]
    targets = bins.repeat_interleave(len(features) // len(bins), 0)
    about = net.place_features(features) + net.place_bin(targets) + net.place_slot(slots[chosen])
    second = net.place_out(net.place_mix((about + net.place_view(whole)).relu()).relu())[:, 0]
    return first.where(slot_mask, FORBIDDEN), second.where(placement_mask, FORBIDDEN), net.value_out(whole)[0]
