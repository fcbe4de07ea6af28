# storm: many processes that take and release slots, fork, are stopped and die, and an observer. Not for
# sanitizers, because their allocators do not survive fork() in a process with threads.
if(SLOTSHARE_SANITIZE)
    return()
endif()

add_executable(storm main.c supervisor.c worker.c observer.c)
target_link_libraries(storm PRIVATE slotshare_options slotshare_shm)
add_test(NAME storm COMMAND storm --seconds 10)
set_tests_properties(storm PROPERTIES TIMEOUT 900)
