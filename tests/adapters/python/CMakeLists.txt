# Python cannot load a sanitized library.
if(NOT SLOTSHARE_SANITIZE)
    slotshare_find_tests(AS tools)
    slotshare_label(quick test_tools_python)
endif()
