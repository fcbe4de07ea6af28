/* SPDX-License-Identifier: MIT */
/* Hash the limits for recipients: see recipient_limits.h. */
#include "shm/monitor/recipient_limits.h"

#include "conf/base/hash.h"
#include "conf/conf.h"
#include "include/private/pauses.h"

bool recipient_limits_hash(slotshare *handle, uint64_t *hash) {
    struct conf *conf = slotshare_private_read_config(handle);
    if (conf == NULL) {
        return false;
    }

    *hash = 0;
    for (const struct conf_limit *limit = conf->limit; limit < conf->limit + conf->limits;
         limit++) {
        if (conf_counts_recipients(limit->option)) {
            const uint64_t of_mail = hash_pair(limit->listed, limit->observed);
            *hash = hash_pair(hash_pair(*hash, (uint32_t)limit->limit), of_mail);
        }
    }
    conf_free(conf);
    return true;
}
