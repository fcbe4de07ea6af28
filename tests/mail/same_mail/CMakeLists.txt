# The short form of the comparison. Other programs cannot load a sanitized library.
if(NOT SLOTSHARE_SANITIZE)
    foreach(server postfix gate exim-light exim-heavy haraka hosting)
        add_test(NAME same_mail_${server} COMMAND ${slotshare_python} ${CMAKE_CURRENT_SOURCE_DIR}/run ${server} --short
                                                  --jobs 6 --build ${PROJECT_BINARY_DIR})
        slotshare_label(servers same_mail_${server})
    endforeach()
    add_test(NAME same_mail_haraka_latest COMMAND ${slotshare_python} ${CMAKE_CURRENT_SOURCE_DIR}/run haraka --release latest --short
                                                  --jobs 6 --build ${PROJECT_BINARY_DIR})
    slotshare_label(servers same_mail_haraka_latest)
    # This one measures how busy a receiver is, so no other site runs beside it.
    add_test(NAME same_mail_unknown_limit COMMAND ${slotshare_python} ${CMAKE_CURRENT_SOURCE_DIR}/run postfix unknown_limit
                                                  --short --build ${PROJECT_BINARY_DIR})
    slotshare_label(servers same_mail_unknown_limit)
    add_test(NAME same_mail_drawn_answers COMMAND ${slotshare_python} ${CMAKE_CURRENT_SOURCE_DIR}/answers --short --jobs 3
                                                  --build ${PROJECT_BINARY_DIR})
    slotshare_label(servers same_mail_drawn_answers)
endif()
slotshare_find_tests()
