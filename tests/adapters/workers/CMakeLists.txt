# Programs that use <slotshare/smtp.h>, or the modules for Python and Node.
slotshare_find_tests(LIBS shm_test_support)
target_link_options(workers_first_message PRIVATE LINKER:--wrap=clock_boot)
slotshare_label(quick workers_first_message)
slotshare_long(150 workers_cluster workers_recipes)

if(NOT SLOTSHARE_SANITIZE)
    slotshare_mutants(workers_copies shm/api/smtp/transaction.c)
    target_link_libraries(workers_copies PUBLIC shm_test_support)
    add_executable(first_message_mutants first_message_test.c)
    target_link_libraries(first_message_mutants PRIVATE workers_copies test_run)
    target_link_options(first_message_mutants PRIVATE LINKER:--wrap=clock_boot)
    set_target_properties(first_message_mutants PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/tests)
    slotshare_mutant_programs(first_message_mutants)
    add_test(NAME workers_mutants COMMAND ${slotshare_python} ${PROJECT_SOURCE_DIR}/tests/kit/c/catch_mutants.py
                                          ${CMAKE_CURRENT_SOURCE_DIR}/mutants.diff $<TARGET_FILE:first_message_mutants>)
    slotshare_label(mutants workers_mutants)
endif()
