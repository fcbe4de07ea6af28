add_subdirectory(man)

# Install the pages with the folders that they have here, because they link to each other.
file(GLOB pages RELATIVE ${CMAKE_SOURCE_DIR} CONFIGURE_DEPENDS
     ${CMAKE_SOURCE_DIR}/docs/*.md ${CMAKE_SOURCE_DIR}/docs/*/*.md ${CMAKE_SOURCE_DIR}/docs/*.svg ${CMAKE_SOURCE_DIR}/docs/*.png
     ${CMAKE_SOURCE_DIR}/docs/monitoring/* ${CMAKE_SOURCE_DIR}/tools/adapters/*/README.md ${CMAKE_SOURCE_DIR}/tools/containers/*
     ${CMAKE_SOURCE_DIR}/tests/*/README.md)
foreach(page ${pages} README.md SECURITY.md CONTRIBUTING.md LICENSE tools/examples/mailworker/session.c)
    get_filename_component(folder ${page} DIRECTORY)
    install(FILES ${CMAKE_SOURCE_DIR}/${page} DESTINATION ${CMAKE_INSTALL_DOCDIR}/${folder} COMPONENT documentation)
endforeach()
install(FILES ${CMAKE_SOURCE_DIR}/conf/slotshare.ini.example ${CMAKE_SOURCE_DIR}/conf/providers.ini.example
        DESTINATION ${CMAKE_INSTALL_DOCDIR}/examples COMPONENT documentation)
