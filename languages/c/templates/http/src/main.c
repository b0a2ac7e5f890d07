// A small HTTP/1.1 server on POSIX sockets, with one request for each connection. The application is in app.c.

#include "app.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

enum { PORT = 8080, CLIENTS_MAX = 64, TIMEOUT_SECONDS = 10, HEAD_BYTES_MAX = 512 };

// A client is read until its request is complete, gets the response, and is read again until it closes.
// Closing a socket with unread input could discard the response.
enum state { UNUSED, READING, WRITING, DRAINING };

struct client {
    enum state state;
    int socket;
    time_t deadline;
    // The request, and then the response.
    char buffer[HEAD_BYTES_MAX + MESSAGE_BYTES_MAX];
    size_t length;
    size_t sent;
};

static struct client clients[CLIENTS_MAX];
static struct response response;

// Returns the value of a header, or nullptr. `name` includes the colon.
static const char *find_header(const char *head, const char *body, const char *name) {
    for (const char *line = strstr(head, "\r\n"); line && line + 2 < body; line = strstr(line + 2, "\r\n")) {
        if (strncasecmp(line + 2, name, strlen(name)) == 0) return line + 2 + strlen(name);
    }
    return nullptr;
}

// Fills in `response`, or returns false if the request is incomplete.
static bool answer(char *head, size_t length) {
    const char *end = strstr(head, "\r\n\r\n");
    if (!end) {
        respond(&response, 431, "the request head is too large\n");
        return length == MESSAGE_BYTES_MAX;
    }
    const char *body = end + 4;
    size_t head_length = (size_t)(body - head);
    const char *declared = find_header(head, body, "content-length:");
    unsigned long long body_length = declared ? strtoull(declared, nullptr, 10) : 0;

    if (find_header(head, body, "transfer-encoding:")) {
        respond(&response, 411, "the request needs a Content-Length\n");
    } else if (body_length > MESSAGE_BYTES_MAX - head_length) {
        respond(&response, 413, "the request is too large\n");
    } else if (length < head_length + body_length) {
        return false;
    } else {
        char *path = head + strcspn(head, " \r");
        if (strncmp(path, " /", 2) == 0) {
            *path++ = '\0';
            path[strcspn(path, " ?\r")] = '\0';
            handle(&(struct request){head, path, body, (size_t)body_length}, &response);
        } else {
            respond(&response, 400, "the request line is invalid\n");
        }
    }
    return true;
}

static void start_response(struct client *client, bool with_body) {
    snprintf(client->buffer, HEAD_BYTES_MAX,
             "HTTP/1.1 %d \r\nContent-Type: %.256s\r\nContent-Length: %zu\r\nConnection: close\r\n\r\n",
             response.status, response.content_type, response.body_length);
    size_t head_length = strlen(client->buffer), body_length = with_body ? response.body_length : 0;
    memcpy(client->buffer + head_length, response.body, body_length);
    client->length = head_length + body_length;
    client->state = WRITING;
}

// Reads or writes once. Returns false if the connection has ended.
static bool advance(struct client *client) {
    ssize_t count;
    if (client->state == READING) {
        count = recv(client->socket, client->buffer + client->length, MESSAGE_BYTES_MAX - client->length, 0);
        if (count > 0) {
            client->length += (size_t)count;
            client->buffer[client->length] = '\0';
            bool is_head = strncmp(client->buffer, "HEAD ", 5) == 0;
            if (answer(client->buffer, client->length)) start_response(client, !is_head);
        }
    } else if (client->state == WRITING) {
        count = send(client->socket, client->buffer + client->sent, client->length - client->sent, 0);
        if (count > 0) client->sent += (size_t)count;
        if (client->sent == client->length) {
            shutdown(client->socket, SHUT_WR);
            client->state = DRAINING;
        }
    } else {
        count = recv(client->socket, client->buffer, sizeof client->buffer, 0);
    }
    return count > 0 || (count < 0 && errno == EWOULDBLOCK);
}

static void accept_client(int listener, struct client *client) {
    client->socket = accept(listener, nullptr, nullptr);
    if (client->socket < 0) return;
    fcntl(client->socket, F_SETFL, O_NONBLOCK);
    client->state = READING;
    client->deadline = time(nullptr) + TIMEOUT_SECONDS;
    client->length = client->sent = 0;
}

// Waits for the sockets, and serves those that are ready.
static void serve_once(int listener) {
    struct pollfd sockets[CLIENTS_MAX + 1];
    struct client *active[CLIENTS_MAX], *unused = nullptr;
    nfds_t count = 0;
    for (struct client *client = clients; client < clients + CLIENTS_MAX; client++) {
        if (client->state == UNUSED) {
            unused = client;
            continue;
        }
        sockets[count] = (struct pollfd){.fd = client->socket, .events = client->state == WRITING ? POLLOUT : POLLIN};
        active[count++] = client;
    }
    // Without an unused client, new connections wait in the listener's backlog.
    sockets[count] = (struct pollfd){.fd = listener, .events = POLLIN};
    if (poll(sockets, count + (unused != nullptr), count > 0 ? 1000 : -1) < 0) {
        perror("poll");
        exit(EXIT_FAILURE);
    }
    for (nfds_t i = 0; i < count; i++) {
        if (time(nullptr) > active[i]->deadline || (sockets[i].revents && !advance(active[i]))) {
            close(active[i]->socket);
            active[i]->state = UNUSED;
        }
    }
    if (sockets[count].revents) accept_client(listener, unused);
}

int main(void) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(PORT)};
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    if (listener < 0 || bind(listener, (struct sockaddr *)&address, sizeof address) < 0 || listen(listener, 128) < 0) {
        perror("cannot listen");
        return EXIT_FAILURE;
    }
    fprintf(stderr, "listening on port %d\n", PORT);
    for (;;) serve_once(listener);
}
