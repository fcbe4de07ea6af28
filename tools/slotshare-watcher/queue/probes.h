/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Which message of a stream leaves after its pause. The oldest is a poor probe, because it is most
 * like the mail that was refused. There are two better kinds:
 *
 * - the latest message that was never refused, in case the receiver objects to certain messages;
 * - the oldest one that Postfix tries again after a refusal, in case the receiver greylists.
 *
 * The probe is of the kind that was not refused last, so neither kind starves the other. More of
 * its kind follow it until the next refusal. Then the oldest mail goes first again.
 */
#include "tools/slotshare-watcher/queue/lanes.h"

/** Return the message that leaves next. route: that of the destination's oldest message */
const struct place *probes_choose(const struct destination *destination, const struct route *route);
