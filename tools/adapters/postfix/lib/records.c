/* SPDX-License-Identifier: MIT */
/* A queue file is a sequence of *records*, each with a type, a length and a text (rec_type.h and
 * record.c in Postfix). They are read in blocks with pread(), which leaves the descriptor's offset
 * as it is. */
#include "tools/adapters/postfix/lib/records.h"

#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/macros.h"

enum {
    RECORDS_MAX = 5000, /* pointer records could form a loop, so reading stops after so many */
    HEAD_MIN = 2, /* the head of a record is one byte for its type, and 1 to 4 for its length */
    HEAD_MAX = 5
};

off_t records_parse_offset(const char *text) {
    return strtol(text, NULL, 10) & INT32_MAX;
}

/* Read a new block at the next record, unless the current block has all that is needed of it. */
static void fill_block(struct reader *in) {
    const bool has_end_of_file =
        in->block_end > 0 && in->block_end - in->block_start < (off_t)sizeof in->block;
    const bool may_cut_record = !has_end_of_file && in->next + HEAD_MAX + TEXT_MAX > in->block_end;

    if (in->next < in->block_start || may_cut_record) {
        const ssize_t size = pread(in->fd, in->block, sizeof in->block, in->next);
        in->block_start = in->next;
        in->block_end = in->next + MAX(size, 0);
    }
}

bool records_read_next(struct reader *in) {
    enum { MORE = 0x80, GROUP_BITS = 7 }; /* MORE: another group follows */

    fill_block(in);
    in->type = RECORD_NONE;
    if (in->next + HEAD_MIN > in->block_end) {
        return false;
    }
    in->records++;
    if (in->records > RECORDS_MAX) {
        return false;
    }

    const unsigned char *record = in->block + (in->next - in->block_start);
    const size_t left = (size_t)(in->block_end - in->next);
    size_t head = 1; /* the bytes of the head so far, beginning with the type */
    size_t length = 0;
    do {
        length |= (size_t)(record[head] & (MORE - 1)) << (GROUP_BITS * (head - 1));
        head++;
    } while ((record[head - 1] & MORE) != 0 && head < HEAD_MAX && head < left);

    const size_t present = MIN(length, left - head);
    const size_t kept = MIN(present, (size_t)TEXT_MAX);
    memcpy(in->text, record + head, kept);
    in->text[kept] = '\0';
    in->type = record[0];

    /* A pointer record has the offset at which the file goes on, or 0 if it is unused. */
    off_t target = 0;
    if (in->type == RECORD_POINTER) {
        target = records_parse_offset(in->text);
    }
    if (target > 0) {
        in->next = target;
    } else {
        in->next += (off_t)(head + length);
    }
    return true;
}

void records_copy_address(const struct reader *in, char out[TEXT_MAX + 1]) {
    enum { END_BYTES = 256 }; /* "@" and the longest domain */

    memcpy(out, in->text, sizeof in->text);
    if (strlen(out) == TEXT_MAX) {
        (void)!pread(in->fd, out + TEXT_MAX - END_BYTES, END_BYTES, in->next - END_BYTES);
    }
}

void records_read_header_line(struct reader *in) {
    bool is_within_line = in->type == RECORD_PART_OF_LINE;
    while (records_read_next(in) && in->type != RECORD_AFTER_MESSAGE) {
        if (in->type != RECORD_LINE && in->type != RECORD_PART_OF_LINE) {
            continue;
        }
        if (!is_within_line) {
            return;
        }
        is_within_line = in->type == RECORD_PART_OF_LINE;
    }
    in->text[0] = '\0';
}
