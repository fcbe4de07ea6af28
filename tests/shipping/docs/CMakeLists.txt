# Check the pages of docs/, and run their commands.
add_test(NAME docs COMMAND ${slotshare_python} ${CMAKE_CURRENT_SOURCE_DIR}/docs_test.py -v)
set_tests_properties(docs PROPERTIES TIMEOUT 600 ENVIRONMENT "${test_environment}")
slotshare_label(quick docs)
slotshare_find_tests(EXCEPT docs_test.py)
slotshare_long(35 docs_examples)
