# Helpers of tools/demo. Not installed.
add_executable(demo-witness witness.c)
target_link_libraries(demo-witness PRIVATE slotshare_options)

# Tests of the demo, and of its mailworker, demo-witness and SMTP server: one ctest per class, so that they
# run in parallel. They need Debian's own python3, because it has aiosmtpd.
foreach(name Witness Receiver CommandLine Delivery Trouble Override Verdict)
    add_test(NAME demo_${name}
             COMMAND ${slotshare_python} ${CMAKE_CURRENT_SOURCE_DIR}/demo_test.py ${name}Test)
    set_tests_properties(demo_${name} PROPERTIES TIMEOUT 600 ENVIRONMENT "${test_environment}")
endforeach()
