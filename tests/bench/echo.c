/*
 * echo - a worker that costs next to nothing. It takes payloads by Lambda's Runtime API, logs a
 * line for each, and answers with the payload.
 */
#include <arpa/inet.h>
#include <netinet/tcp.h>

#include "tests/bench/message.h"

#define INVOCATION "/2018-06-01/runtime/invocation/"

static void ask(int fd, const char *head, const char *body, size_t len, struct message *answer)
{
    message_send(fd, head, body, len);
    do {
        message_need(message_read(fd, answer), "echo: read");
    } while (answer->body == NULL);
}

static int connect_to(const char *api)
{
    const char *port = strchr(api, ':');
    struct sockaddr_in addr = { .sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

    message_need(fd >= 0 && port != NULL, "echo: socket");
    addr.sin_port = htons((uint16_t)strtoul(port + 1, NULL, 10));
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){ 1 }, sizeof(int));
    message_need(connect(fd, (struct sockaddr *)&addr, sizeof addr) == 0, "echo: connect");
    return fd;
}

int main(void)
{
    static const char name[] = "Lambda-Runtime-Aws-Request-Id: ";
    static const char line[] = "a payload\n";
    static struct message m;
    const char *api = getenv("AWS_LAMBDA_RUNTIME_API");
    char next[MESSAGE_HEAD_MAX];
    char response[MESSAGE_HEAD_MAX];

    message_need(api != NULL, "echo: AWS_LAMBDA_RUNTIME_API is not set");
    int fd = connect_to(api);
    (void)snprintf(next, sizeof next, "GET " INVOCATION "next HTTP/1.1\r\nHost: %s", api);
    for (;;) {
        ask(fd, next, "", 0, &m);
        const char *id = strcasestr(m.text, name);
        message_need(id != NULL, "echo: a payload has no id");
        id += sizeof name - 1;
        (void)snprintf(response, sizeof response,
                       "POST " INVOCATION "%.*s/response HTTP/1.1\r\nHost: %s",
                       (int)strcspn(id, "\r"), id, api);
        message_need(write(STDERR_FILENO, line, sizeof line - 1) > 0, "echo: log");
        ask(fd, response, m.body, m.body_len, &m);
    }
}
