/* SPDX-License-Identifier: MIT */
#pragma once
/** Read the head of an HTTP/1 request (RFC 9112). Anybody who reaches the port can write it. */

/** What the status page needs of a request. */
struct http_head {
    const char *method;
    const char *target; /**< the path and the query; it begins with a '/' */
    const char *accept; /**< the header Accept; NULL: not given */
};

enum http_parse_result { HTTP_HEAD_PARTIAL, HTTP_HEAD_INVALID, HTTP_HEAD_COMPLETE };

/** @param text  all that has arrived. Unless it is partial, this cuts it into the texts of `out` */
enum http_parse_result http_head_parse(char *text, struct http_head *out);
