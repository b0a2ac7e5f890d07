#include "app.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

void handle(const struct request *request, struct response *response) {
    const char *path = request->path;
    bool is_get = strcmp(request->method, "GET") == 0 || strcmp(request->method, "HEAD") == 0;

    if (is_get && strcmp(path, "/") == 0) {
        respond(response, 200, "Hello from {{name}}!\n");
    } else if (is_get && strncmp(path, "/hello/", strlen("/hello/")) == 0) {
        const char *greeting = getenv("GREETING");
        respond(response, 200, "%s, %s!\n", greeting ? greeting : "Hello", path + strlen("/hello/"));
    } else if (strcmp(request->method, "POST") == 0 && strcmp(path, "/echo") == 0) {
        response->status = 200;
        response->content_type = "application/octet-stream";
        response->body_length = request->body_length;
        memcpy(response->body, request->body, request->body_length);
    } else if (is_get && strcmp(path, "/healthz") == 0) {
        respond(response, 200, "ok\n");
    } else {
        respond(response, 404, "not found\n");
    }
}

void respond(struct response *response, int status, const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(response->body, sizeof response->body, format, arguments);
    va_end(arguments);
    response->status = status;
    response->content_type = "text/plain; charset=utf-8";
    response->body_length = strlen(response->body);
}
