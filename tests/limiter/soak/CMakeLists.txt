# SPDX-License-Identifier: MIT
# One minute of tests/limiter/soak/run. Its default is ten minutes, and a release needs an hour.
if(NOT SLOTSHARE_SANITIZE)
    add_test(NAME soak_short COMMAND ${slotshare_python} ${CMAKE_CURRENT_SOURCE_DIR}/run --minutes 1)
    set_tests_properties(soak_short PROPERTIES SKIP_RETURN_CODE 77 TIMEOUT 400
                         ENVIRONMENT "SLOTSHARE_BUILD=${PROJECT_BINARY_DIR}")
    slotshare_long(66 soak_short)
endif()
