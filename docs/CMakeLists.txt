add_subdirectory(man)

# Install the pages with the folders that they have here, because they link to each other.
file(GLOB pages RELATIVE ${PROJECT_SOURCE_DIR} CONFIGURE_DEPENDS
     ${PROJECT_SOURCE_DIR}/docs/*.md ${PROJECT_SOURCE_DIR}/docs/*/*.md ${PROJECT_SOURCE_DIR}/docs/*.svg ${PROJECT_SOURCE_DIR}/docs/*.png
     ${PROJECT_SOURCE_DIR}/docs/monitoring/* ${PROJECT_SOURCE_DIR}/tools/adapters/*/README.md ${PROJECT_SOURCE_DIR}/tools/containers/*
     ${PROJECT_SOURCE_DIR}/tools/adapters/README.md ${PROJECT_SOURCE_DIR}/tests/README.md
     ${PROJECT_SOURCE_DIR}/tests/*/*/README.md)
set(workers tools/examples/prefork.c tools/examples/epoll.c tools/examples/outbox.h)
foreach(page ${pages} README.md SECURITY.md CONTRIBUTING.md LICENSE ${workers})
    get_filename_component(folder ${page} DIRECTORY)
    install(FILES ${PROJECT_SOURCE_DIR}/${page} DESTINATION ${CMAKE_INSTALL_DOCDIR}/${folder} COMPONENT documentation)
endforeach()
list(TRANSFORM workers PREPEND ${PROJECT_SOURCE_DIR}/)
install(FILES ${workers} ${PROJECT_SOURCE_DIR}/conf/slotshare.ini.example ${PROJECT_SOURCE_DIR}/conf/providers.ini.example
        DESTINATION ${CMAKE_INSTALL_DOCDIR}/examples COMPONENT documentation)
