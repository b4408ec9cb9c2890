/* The names of the files in an attempt's output directory. */
#include "agent/base/files.h"

const char *const files_output_names[OUTPUT_FILES] = { "stdout", "stderr", "stderr.tail",
                                                       "index",  "exit",   "files" };
