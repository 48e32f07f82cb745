/*
 * faulty MODE: a client that breaks the protocol in one way, and checks that it loses its connection.
 * faulty churn COUNT: so many clients connect and leave, half of them without finalizing.
 * faulty hold COUNT: keeps so many connections in a group each, until standard input ends.
 */
#include "check.h"

#include <dirent.h>
#include <fcntl.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <sys/wait.h>

#include <qb/qbipcc.h>

#define RING_BYTES (1 << 20)

static qb_ipcc_connection_t *connect_to(const char *service, size_t size)
{
    qb_ipcc_connection_t *connection = qb_ipcc_connect(service, size);
    CHECK(connection);
    return connection;
}

static int socket_of(qb_ipcc_connection_t *connection)
{
    int fd;
    qb_ipcc_fd_get(connection, &fd);
    return fd;
}

static void expect_hangup(int fd)
{
    struct pollfd hangup = {fd, POLLRDHUP};
    CHECK(poll(&hangup, 1, 10000) == 1);
}

/* Sends `size` bytes, with `claimed` as the size in the header and `field` at offset 32. */
static ssize_t send_request(qb_ipcc_connection_t *connection, int32_t id, size_t size, int32_t claimed, int32_t field)
{
    int32_t request[64] = {[0] = id, [2] = claimed, [8] = field};
    return qb_ipcc_send(connection, request, size);
}

/* Opens the already unlinked file of this process's mapping whose name contains `name`. */
static int open_mapping(const char *name)
{
    DIR *mappings = opendir("/proc/self/map_files");
    for (struct dirent *entry; (entry = readdir(mappings));) {
        char target[256] = "";
        if (readlinkat(dirfd(mappings), entry->d_name, target, sizeof target - 1) > 0 && strstr(target, name))
            return openat(dirfd(mappings), entry->d_name, O_RDWR);
    }
    return -1;
}

/* Queues a request for the local node id behind the library's back, damages one file, and wakes the server. */
static void damage(const char *name, int truncates)
{
    qb_ipcc_connection_t *connection = connect_to("cpg", RING_BYTES);
    int header = open_mapping("request-header"), chunks = open_mapping("request-data"), victim = open_mapping(name);
    uint32_t chunk[] = {16, 0xa1a1a1a1, 4, 0, 16, 0}, one = 1;
    char junk[16384];
    memset(junk, 0xee, sizeof junk);
    CHECK(pwrite(chunks, chunk, sizeof chunk, 0) > 0);
    CHECK(truncates ? ftruncate(victim, 0) == 0 : pwrite(victim, junk, sizeof junk, 0) > 0);
    if (strcmp(name, "request-header"))
        CHECK(pwrite(header, &one, sizeof one, 8208) > 0);
    send(socket_of(connection), "", 1, MSG_NOSIGNAL);
    expect_hangup(socket_of(connection));
}

static void bad_handshake(void)
{
    struct sockaddr_un address = {AF_UNIX, "\0cpg"};
    int fd = socket(AF_UNIX, SOCK_STREAM, 0);
    CHECK(connect(fd, (struct sockaddr *)&address, sizeof address) == 0);
    CHECK(write(fd, "GET / HTTP/1.1\r\nHost: cpg\r\n\r\n", 29) == 29);
    expect_hangup(fd);
}

/* Well-framed requests with arbitrary fields. Those of libcfg that end the daemon are left out. */
static void random_requests(void)
{
    const char *services[] = {"cmap", "cfg", "cpg", "quorum", "votequorum"};
    srand(28);
    for (int round = 0; round < 200; round++) {
        qb_ipcc_connection_t *connection = connect_to(services[round % 5], RING_BYTES);
        for (int count = 0; count < 30; count++) {
            int32_t request[160];
            for (int i = 0; i < 160; i++)
                request[i] = rand() % 8 ? rand() % 4 * (~i & 1) : rand() >> rand() % 31;
            request[0] = rand() % 13;
            request[2] = rand() % 10 ? (int)sizeof request : 16 + rand() % 400;
            if (round % 5 != 1 || (request[0] != 2 && request[0] != 3))
                qb_ipcc_send(connection, request, request[2]);
        }
        close(socket_of(connection));
    }
}

static void churn(int count)
{
    struct cpg_name group = group_named("churn");
    for (int i = 0; i < count; i++) {
        if (fork() == 0) {
            cpg_handle_t cpg;
            OK(cpg_initialize(&cpg, NULL));
            OK(cpg_join(cpg, &group));
            if (i % 2)
                OK(cpg_finalize(cpg));
            _exit(0);
        }
        int status;
        CHECK(wait(&status) > 0 && status == 0);
    }
}

static void hold(int count)
{
    for (int i = 0; i < count; i++) {
        char name[32];
        cpg_handle_t cpg;
        snprintf(name, sizeof name, "held%d", i);
        struct cpg_name group = group_named(name);
        OK(cpg_initialize(&cpg, NULL));
        OK(cpg_join(cpg, &group));
    }
    puts("holding");
    fflush(stdout);
    while (getchar() != EOF) {
    }
}

int main(int argc, char **argv)
{
    CHECK(argc >= 2);
    const char *mode = argv[1];
    qb_ipcc_connection_t *connection = NULL;
    if (!strcmp(mode, "churn")) {
        churn(atoi(argv[2]));
    } else if (!strcmp(mode, "hold")) {
        hold(atoi(argv[2]));
    } else if (!strcmp(mode, "truncate") || !strcmp(mode, "overwrite")) {
        damage(argv[2], !strcmp(mode, "truncate"));
    } else if (!strcmp(mode, "handshake")) {
        bad_handshake();
    } else if (!strcmp(mode, "random")) {
        random_requests();
    } else if (!strcmp(mode, "greedy")) {
        CHECK(qb_ipcc_get_buffer_size(connect_to("cpg", 1 << 30)) < 2 * RING_BYTES);
    } else if (!strcmp(mode, "size")) {
        send_request(connection = connect_to("cpg", RING_BYTES), 4, 16, 1 << 30, 0);
    } else if (!strcmp(mode, "short")) {
        send_request(connection = connect_to("cmap", RING_BYTES), 0, 16, 16, 0);
    } else if (!strcmp(mode, "length")) {
        send_request(connection = connect_to("cpg", RING_BYTES), 2, 48, 48, 1 << 20);
    } else if (!strcmp(mode, "unknown")) {
        send_request(connection = connect_to("quorum", RING_BYTES), 99, 16, 16, 0);
    } else {
        CHECK(!strcmp(mode, "unread"));
        connection = connect_to("quorum", 0);
        for (int count = 0; count < 100000 && qb_ipcc_is_connected(connection); count++)
            send_request(connection, 0, 16, 16, 0);
    }
    if (connection)
        expect_hangup(socket_of(connection));
    /* The library's own cleanup would touch the damaged memory. */
    _exit(0);
}
