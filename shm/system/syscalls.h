/* SPDX-License-Identifier: MIT */
#pragma once
/** Numbers for syscall() that older C libraries lack. */
#include <sys/syscall.h>

#ifndef SYS_pidfd_open /* in Linux since 5.3 */
#define SYS_pidfd_open 434
#endif
#ifndef SYS_pidfd_getfd /* since 5.6 */
#define SYS_pidfd_getfd 438
#endif
#ifndef SYS_close_range /* since 5.9 */
#define SYS_close_range 436
#endif
