# cmake -DIN=replies.ini -DOUT=replies.inc -P replies.cmake: write each line "MEANING = TEXT ; SOURCE" as
# REPLY(MEANING, "TEXT", "SOURCE"). A line of another form does not compile.
file(READ ${IN} text)
string(REGEX REPLACE "\n[;[][^\n]*" "" text "\n${text}")
string(REGEX REPLACE "\n\n+" "\n" text "${text}")
string(REGEX REPLACE "([\\\"])" "\\\\\\1" text "${text}")
# Replies are compared in lower case.
while(text MATCHES "\n[a-z_]+ = [^;\n]*[A-Z]")
    string(TOLOWER "${CMAKE_MATCH_0}" lower)
    string(REPLACE "${CMAKE_MATCH_0}" "${lower}" text "${text}")
endwhile()
foreach(meaning too_many too_fast blocked ignored)
    string(TOUPPER ${meaning} upper)
    string(REGEX REPLACE "\n${meaning} = ([^;\n]*[^; \n]) ; ([^\n]+)" "\nREPLY(${upper}, \"\\1\", \"\\2\")" text "${text}")
endforeach()
file(WRITE ${OUT} "${text}")
