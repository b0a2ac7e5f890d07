#include "app.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

int main(void) {
    static struct response response;
    setenv("GREETING", "Hi", 1);

    handle(&(struct request){.method = "GET", .path = "/hello/Ada"}, &response);
    assert(response.status == 200);
    assert(strcmp(response.body, "Hi, Ada!\n") == 0);

    handle(&(struct request){.method = "DELETE", .path = "/"}, &response);
    assert(response.status == 404);
    return 0;
}
