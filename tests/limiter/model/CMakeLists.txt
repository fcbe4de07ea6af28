# `check` runs these with GenMC. The build only compiles them, so that they follow the library.
add_library(model_checks OBJECT changes.c names.c outside.c quotas.c records.c slots.c waits.c world.c)
target_link_libraries(model_checks PRIVATE slotshare_options slotshare_shm)
target_compile_options(model_checks PRIVATE -UNDEBUG)
