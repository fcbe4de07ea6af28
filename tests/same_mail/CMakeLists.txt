# The short form of the comparison. Other programs cannot load a sanitized library.
if(NOT SLOTSHARE_SANITIZE)
    foreach(server postfix gate exim-light exim-heavy haraka)
        add_test(NAME same_mail_${server} COMMAND ${slotshare_python} -B ${CMAKE_CURRENT_SOURCE_DIR}/run ${server} --short
                                                  --jobs 6 --build ${CMAKE_BINARY_DIR})
        slotshare_label(servers same_mail_${server})
    endforeach()
endif()
slotshare_find_tests()
