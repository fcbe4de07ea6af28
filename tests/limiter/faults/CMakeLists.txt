# Common accidents of hosts. Python cannot load a sanitized library.
if(NOT SLOTSHARE_SANITIZE)
    slotshare_find_tests()
endif()
