# slotshare-gate, on hosts that are network namespaces. `run` measures it, and tries other programs.
foreach(part gate direct fallback midway random relay)
    string(REPLACE gate_gate gate name gate_${part})
    add_test(NAME ${name} COMMAND ${slotshare_python} ${CMAKE_CURRENT_SOURCE_DIR}/${part}_test.py -v)
    set_tests_properties(${name} PROPERTIES TIMEOUT 900 SKIP_RETURN_CODE 77
        ENVIRONMENT "SLOTSHARE_BUILD=${PROJECT_BINARY_DIR};SLOTSHARE_SOURCE=${PROJECT_SOURCE_DIR}")
    slotshare_long(30 ${name})
endforeach()
slotshare_test(test_gate_talk talk_test.c ${PROJECT_SOURCE_DIR}/tools/adapters/gate/flows/smtp_tracker.c)
slotshare_label(quick test_gate_talk)
slotshare_find_tests(EXCEPT gate_test.py direct_test.py fallback_test.py midway_test.py random_test.py relay_test.py)
