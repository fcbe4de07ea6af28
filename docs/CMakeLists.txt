add_subdirectory(man)

# Install the pages with the folders that they have here, because they link to each other.
file(GLOB pages RELATIVE ${PROJECT_SOURCE_DIR} CONFIGURE_DEPENDS
     ${PROJECT_SOURCE_DIR}/docs/*.md ${PROJECT_SOURCE_DIR}/docs/*/*.md ${PROJECT_SOURCE_DIR}/docs/*.svg ${PROJECT_SOURCE_DIR}/docs/*.png
     ${PROJECT_SOURCE_DIR}/docs/monitoring/* ${PROJECT_SOURCE_DIR}/tools/adapters/*/README.md ${PROJECT_SOURCE_DIR}/tools/containers/*
     ${PROJECT_SOURCE_DIR}/tests/*/README.md)
foreach(page ${pages} README.md SECURITY.md CONTRIBUTING.md LICENSE tools/examples/mailworker/session.c)
    get_filename_component(folder ${page} DIRECTORY)
    install(FILES ${PROJECT_SOURCE_DIR}/${page} DESTINATION ${CMAKE_INSTALL_DOCDIR}/${folder} COMPONENT documentation)
endforeach()
install(FILES ${PROJECT_SOURCE_DIR}/conf/slotshare.ini.example ${PROJECT_SOURCE_DIR}/conf/providers.ini.example
        DESTINATION ${CMAKE_INSTALL_DOCDIR}/examples COMPONENT documentation)
