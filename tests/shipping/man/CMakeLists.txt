add_test(NAME man_pages COMMAND ${slotshare_python} ${CMAKE_CURRENT_SOURCE_DIR}/man_test.py -v)
set_tests_properties(man_pages PROPERTIES TIMEOUT 600 ENVIRONMENT "${test_environment}")
slotshare_label(quick man_pages)
