# For whom the Postfix adapter counts a message, and when a sender is refunded.
slotshare_test(test_senders_headers headers_test.c LIBS slotshare_postfix_lib)
slotshare_test(test_senders_receipts receipts_test.c ${PROJECT_SOURCE_DIR}/tools/adapters/lib/service/receipt.c)
slotshare_label(quick test_senders_headers test_senders_receipts)

# The copies take the place of their originals in slotshare_postfix_lib.
if(NOT SLOTSHARE_SANITIZE)
    slotshare_mutants(senders_copies tools/adapters/postfix/lib/sender.c)
    target_link_libraries(senders_copies PUBLIC slotshare_postfix_lib)
    add_library(senders_mutated STATIC EXCLUDE_FROM_ALL $<TARGET_OBJECTS:senders_copies>)
    add_executable(headers_mutants headers_test.c)
    target_link_libraries(headers_mutants PRIVATE senders_mutated slotshare_postfix_lib test_run)
    set_target_properties(headers_mutants PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/tests)
    slotshare_mutant_programs(headers_mutants)
    add_test(NAME senders_mutants COMMAND ${slotshare_python} ${PROJECT_SOURCE_DIR}/tests/kit/c/catch_mutants.py
                                          ${CMAKE_CURRENT_SOURCE_DIR}/mutants.diff
                                          $<TARGET_FILE:headers_mutants>)
    slotshare_label(mutants senders_mutants)
endif()
