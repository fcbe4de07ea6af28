add_subdirectory(man)

# Install the operator's pages with the folders that they have here, because they link to each other.
file(GLOB pages RELATIVE ${PROJECT_SOURCE_DIR} CONFIGURE_DEPENDS *.md *.svg *.png mta/*.md reference/*.md monitoring/*
     ${PROJECT_SOURCE_DIR}/tools/adapters/*/README.md ${PROJECT_SOURCE_DIR}/tools/containers/*)
set(workers tools/examples/prefork.c tools/examples/epoll.c tools/examples/outbox.h)
foreach(page ${pages} SECURITY.md LICENSE ${workers})
    get_filename_component(folder ${page} DIRECTORY)
    install(FILES ${PROJECT_SOURCE_DIR}/${page} DESTINATION ${CMAKE_INSTALL_DOCDIR}/${folder} COMPONENT documentation)
endforeach()
list(TRANSFORM workers PREPEND ${PROJECT_SOURCE_DIR}/)
install(FILES ${workers} ${PROJECT_SOURCE_DIR}/conf/slotshare.ini.example ${PROJECT_SOURCE_DIR}/conf/providers.ini.example
        DESTINATION ${CMAKE_INSTALL_DOCDIR}/examples COMPONENT documentation)

# The installed README lacks the row that links to the developer's pages, which are only in the source.
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${PROJECT_SOURCE_DIR}/README.md)
file(READ ${PROJECT_SOURCE_DIR}/README.md readme)
string(REGEX REPLACE "\n[|] work on it [^\n]*" "" readme "${readme}")
file(WRITE ${CMAKE_CURRENT_BINARY_DIR}/README.md "${readme}")
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/README.md DESTINATION ${CMAKE_INSTALL_DOCDIR} COMPONENT documentation)
