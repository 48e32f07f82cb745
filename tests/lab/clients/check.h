/* Shared by the test clients of Corosync's libraries. A failed check ends the program with its line. */
#define _GNU_SOURCE
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/uio.h>
#include <unistd.h>

#include <corosync/corotypes.h>
#include <corosync/cpg.h>

#define CHECK(condition) \
    do { \
        if (!(condition)) { \
            fprintf(stderr, "%s:%d: not true: %s\n", __FILE__, __LINE__, #condition); \
            exit(1); \
        } \
    } while (0)

#define RETURNS(wanted, call) \
    do { \
        cs_error_t got = (call); \
        if (got != (wanted)) { \
            fprintf(stderr, "%s:%d: %s returned %d, not %s\n", __FILE__, __LINE__, #call, got, #wanted); \
            exit(1); \
        } \
    } while (0)

#define OK(call) RETURNS(CS_OK, call)

static inline struct cpg_name group_named(const char *text)
{
    struct cpg_name name = {.length = strlen(text)};
    memcpy(name.value, text, name.length);
    return name;
}
