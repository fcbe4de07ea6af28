# The shim, the watcher and `slotshare postfix`, without Postfix.
if(SLOTSHARE_SANITIZE) # other programs cannot load a sanitized library
    set(except test_watcher.py test_watcher_outcomes.py test_watcher_report.py)
endif()
slotshare_find_tests(AS tools EXCEPT ${except})
slotshare_label(quick test_tools_postfix test_tools_watcher)
slotshare_long(80 test_tools_watcher test_tools_watcher_report)
