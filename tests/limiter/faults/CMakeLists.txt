# Common accidents of hosts. Python cannot load a sanitized library, and the cases with full tables ask each adapter.
if(SLOTSHARE_ADAPTERS AND NOT SLOTSHARE_SANITIZE)
    slotshare_find_tests()
endif()
