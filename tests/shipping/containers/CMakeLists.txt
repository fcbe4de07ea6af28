# Without containers. For those, see tests/shipping/containers/run.
if(NOT SLOTSHARE_SANITIZE)
    slotshare_find_tests()
    slotshare_label(quick containers_recipes)
endif()
