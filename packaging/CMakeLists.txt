# Compiles pynng's extension for the Debian package, from the sources that carry.py has unpacked
# to SOURCES. nng is bundled only because the version in Debian 12 is too old for pynng.
cmake_minimum_required(VERSION 3.25)
project(extension C)
find_package(Python3 REQUIRED COMPONENTS Interpreter Development.Module)

set(CMAKE_POSITION_INDEPENDENT_CODE ON)
set(CMAKE_C_VISIBILITY_PRESET hidden)

# raftd uses Python's ssl. pynng's wheel contains a TLS library that Debian would not update.
set(NNG_ENABLE_TLS OFF CACHE BOOL "")
set(NNG_TESTS OFF CACHE BOOL "")
set(NNG_TOOLS OFF CACHE BOOL "")
add_subdirectory(${SOURCES}/pynng/nng nng EXCLUDE_FROM_ALL)

add_custom_command(
  OUTPUT _nng.c
  COMMAND ${Python3_EXECUTABLE} -c
    "import build_pynng; build_pynng.ffibuilder.emit_c_code('${CMAKE_BINARY_DIR}/_nng.c')"
  WORKING_DIRECTORY ${SOURCES}/pynng
  VERBATIM)
Python3_add_library(_nng MODULE _nng.c without_tls.c)
target_link_libraries(_nng PRIVATE nng)
# cffi uses only the stable ABI, so one file works with Python 3.11 and all later versions.
set_target_properties(_nng PROPERTIES SUFFIX .abi3.so)
