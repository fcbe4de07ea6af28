/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * The setting source= repeats a transport's `interface`, which is one of Exim's lists. So a single
 * address can come as "<, 192.0.2.1", or with doubled colons, as "2001::db8::::1".
 */

/**
 * If source= has a list of one address, write that as a plain word, in place. A longer list stays
 * as it is, because Exim chooses from it only when it connects.
 * @param words  of a request, separated by blanks. source= is found only after a space
 */
void source_list_unwrap(char *words);
