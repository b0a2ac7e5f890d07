#ifndef APP_H
#define APP_H

#include <stddef.h>

// The limit for a request with its head, and for the body of a response.
enum { MESSAGE_BYTES_MAX = 64 * 1024 };

struct request {
    const char *method;
    // Without the query, and not percent-decoded.
    const char *path;
    const char *body;
    size_t body_length;
};

struct response {
    int status;
    const char *content_type;
    char body[MESSAGE_BYTES_MAX];
    size_t body_length;
};

// Answers a request. Other clients wait until it returns.
void handle(const struct request *request, struct response *response);

// Fills in a plain text response, which is truncated if it is too long.
__attribute__((format(printf, 3, 4))) void respond(struct response *response, int status, const char *format, ...);

#endif
