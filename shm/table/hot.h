/* SPDX-License-Identifier: MIT */
#pragma once
/**
 * Acquiring and releasing a slot are some dozens of instructions each, in several files. HOT
 * inlines them into one function (in libslotshare.so across files, by link-time optimisation). COLD
 * keeps rare code out of it, so that the hot path need not save registers for it.
 */
#define HOT __attribute__((hot, flatten))
#define COLD __attribute__((noinline, cold))

#define LIKELY(condition) __builtin_expect((condition), 1)
#define UNLIKELY(condition) __builtin_expect((condition), 0)
