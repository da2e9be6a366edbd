/* The program of all applications. Its first argument is the role:
 *
 *   store   keeps records in $DATA_DIR. GET /put/RECORD appends one, and GET /list returns all.
 *   relay   passes these requests to $UPSTREAM, which is HOST:PORT. It needs the file $PAGE_FILE, if that is set.
 *   work    asks $UPSTREAM every few seconds, and has no port.
 *   check   exits with 0 if the program at $PORT answers its probe.
 *   migrate writes one record to $UPSTREAM, and exits with 0 if that has worked.
 *
 * A server listens on $PORT, and answers /healthz whatever else fails. A relay sends $PASSWORD, and a store compares it
 * if it has one. After SIGTERM, a server goes on for $LINGER seconds. GET /release returns $RELEASE.
 *
 * Optional settings:
 *
 *   HOME_PAGE       GET / goes all the way to the records, but returns none.
 *   ADDRESS         where a server listens.
 *   REQUIRED        the name of a variable without which the program exits.
 *   HEAP_MIB        how much memory it fills at its start.
 *   START_SECONDS   how long it waits before it listens.
 *   CRASH_SECONDS   when it exits with an error.
 *
 * The first line of a response is evidence for the judge: "ok|failed POD_ADDRESS STEP SUBJECT".
 * So is the port, which a server logs.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <fcntl.h>
#include <netdb.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum { LINE_BYTES = 512, BUFFER_BYTES = 4096, TIMEOUT_SECONDS = 10, WORK_SECONDS = 5 };

static int is_store;

static const char *setting(const char *name) {
    const char *value = getenv(name);
    return value ? value : "";
}

static void respond(int client, int code, const char *step, const char *subject) {
    struct sockaddr_in own;
    socklen_t size = sizeof own;
    char address[INET_ADDRSTRLEN];
    getsockname(client, (struct sockaddr *)&own, &size);
    inet_ntop(AF_INET, &own.sin_addr, address, sizeof address);
    dprintf(client, "HTTP/1.0 %d -\r\n\r\n%s %s %s %s\n", code, code == 200 ? "ok" : "failed", address, step, subject);
}

/* Returns whether there was anything to copy. */
static int copy(int from, int to) {
    char buffer[BUFFER_BYTES];
    int has_copied = 0;
    for (ssize_t count; (count = read(from, buffer, sizeof buffer)) > 0 && write(to, buffer, count) == count;)
        has_copied = 1;
    return has_copied;
}

/* Returns the connection on which the response arrives, or -1. */
static int request(const char *target, const char *path) {
    char host[LINE_BYTES], port[LINE_BYTES];
    struct addrinfo hints = {.ai_family = AF_INET, .ai_socktype = SOCK_STREAM}, *found;
    if (sscanf(target, "%511[^:]:%511s", host, port) != 2 || getaddrinfo(host, port, &hints, &found)) return -1;
    int server = socket(AF_INET, SOCK_STREAM, 0);
    struct timeval timeout = {.tv_sec = TIMEOUT_SECONDS};
    setsockopt(server, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout);
    int has_failed = connect(server, found->ai_addr, found->ai_addrlen);
    freeaddrinfo(found);
    if (!has_failed && dprintf(server, "GET %s HTTP/1.0\r\nPassword: %s\r\n\r\n", path, setting("PASSWORD")) > 0)
        return server;
    close(server);
    return -1;
}

static void relay(int client, const char *path) {
    if (*setting("PAGE_FILE") && access(setting("PAGE_FILE"), R_OK)) return respond(client, 500, "page", "missing");
    int server = request(setting("UPSTREAM"), path);
    if (server < 0 || !copy(server, client)) respond(client, 500, "call", setting("UPSTREAM"));
    close(server);
}

static void store(int client, const char *path, const char *headers) {
    char line[LINE_BYTES];
    snprintf(line, sizeof line, "Password: %s\r\n", setting("PASSWORD"));
    if (*setting("PASSWORD") && !strstr(headers, line)) return respond(client, 500, "password", "wrong");
    snprintf(line, sizeof line, "%s/records", setting("DATA_DIR"));
    int file = open(line, O_RDWR | O_APPEND | O_CREAT, 0666);
    int is_put = !strncmp(path, "/put/", strlen("/put/"));
    int has_failed = file < 0 || (is_put && dprintf(file, "%s\n", path + strlen("/put/")) < 0);
    respond(client, has_failed ? 500 : 200, "data", setting("DATA_DIR"));
    if (!has_failed && !strcmp(path, "/list")) copy(file, client);
    close(file);
}

static int is_for_store(const char *path) {
    if (!strcmp(path, "/")) return *setting("HOME_PAGE");
    return !strncmp(path, "/put/", strlen("/put/")) || !strcmp(path, "/list");
}

static void *handle(void *argument) {
    int client = (int)(long)argument;
    char text[BUFFER_BYTES] = "", path[LINE_BYTES];
    ssize_t size = 0, count;
    while (!strstr(text, "\r\n\r\n") && (count = read(client, text + size, sizeof text - 1 - size)) > 0) size += count;
    if (sscanf(text, "GET %511s", path) == 1) {
        if (!strcmp(path, "/healthz")) respond(client, 200, "probe", "passed");
        else if (!strcmp(path, "/release")) respond(client, 200, "release", setting("RELEASE"));
        else if (!is_for_store(path)) respond(client, 404, "path", path);
        else if (is_store) store(client, path, text);
        else relay(client, path);
    }
    close(client);
    return NULL;
}

static int serve(void) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(atoi(setting("PORT")))};
    inet_pton(AF_INET, setting("ADDRESS"), &address.sin_addr);
    int listener = socket(AF_INET, SOCK_STREAM, 0), on = 1;
    setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    if (!address.sin_port || bind(listener, (struct sockaddr *)&address, sizeof address) || listen(listener, 64)) return 1;
    dprintf(STDOUT_FILENO, "{\"port\": %d}\n", ntohs(address.sin_port));
    for (;;) {
        long client = accept(listener, NULL, NULL);
        pthread_t thread;
        if (client >= 0 && !pthread_create(&thread, NULL, handle, (void *)client)) pthread_detach(thread);
    }
}

static int ask(const char *target, const char *path) {
    char response[BUFFER_BYTES] = "";
    int server = request(target, path);
    int is_ok = server >= 0 && read(server, response, sizeof response - 1) > 0 && strstr(response, " 200 ");
    close(server);
    return is_ok;
}

static int linger_seconds;

static void stop(int number) {
    if (number == SIGALRM || !linger_seconds) _exit(0);
    alarm(linger_seconds);
}

static void *crash(void *unused) {
    (void)unused;
    sleep(atoi(setting("CRASH_SECONDS")));
    dprintf(STDERR_FILENO, "fatal: an unexpected error\n");
    _exit(3);
}

static void start(void) {
    if (*setting("REQUIRED") && !*setting(setting("REQUIRED"))) {
        dprintf(STDERR_FILENO, "fatal: %s is not set\n", setting("REQUIRED"));
        _exit(4);
    }
    size_t heap_bytes = (size_t)atoi(setting("HEAP_MIB")) << 20;
    memset(malloc(heap_bytes), 1, heap_bytes);
    pthread_t thread;
    if (!strcmp(setting("CRASH_SECONDS"), "0")) crash(NULL);
    if (*setting("CRASH_SECONDS")) pthread_create(&thread, NULL, crash, NULL);
    sleep(atoi(setting("START_SECONDS")));
}

int main(int count, char **arguments) {
    const char *role = count == 2 ? arguments[1] : "";
    linger_seconds = atoi(setting("LINGER"));
    signal(SIGPIPE, SIG_IGN);
    signal(SIGTERM, stop);
    signal(SIGALRM, stop);
    is_store = !strcmp(role, "store");
    if (!strcmp(role, "check")) {
        char target[LINE_BYTES];
        snprintf(target, sizeof target, "127.0.0.1:%s", setting("PORT"));
        return !ask(target, "/healthz");
    }
    start();
    if (is_store || !strcmp(role, "relay")) return serve();
    if (!strcmp(role, "migrate")) return !ask(setting("UPSTREAM"), "/put/migration");
    for (; !strcmp(role, "work"); sleep(WORK_SECONDS)) ask(setting("UPSTREAM"), "/healthz");
    return 2;
}
