# `slotshare postfix`, `exim` and `haraka`, without the mail servers.
slotshare_find_tests(AS tools)
