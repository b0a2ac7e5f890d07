// Runs each argument as an operation on files, and prints a line for it. ../../README.md lists the operations.
// A function prints its answer and returns 0, or sets errno and returns -1.

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static int ok(int result) {
    if (result < 0) return -1;
    puts("ok");
    return 0;
}

static int print_text(const char *text, ssize_t length) {
    if (length < 0) return -1;
    printf("%.*s\n", (int)length, text);
    return 0;
}

// Closes a file, and keeps the result and the errno of the call before.
static int closing(int file, int result) {
    int error = errno;
    close(file);
    errno = error;
    return result;
}

static int read_file(const char *path) {
    char text[256];
    int file = open(path, O_RDONLY);
    return file < 0 ? -1 : closing(file, print_text(text, read(file, text, sizeof text)));
}

static int write_file(const char *path, int flags, const char *text) {
    int file = open(path, O_WRONLY | flags, 0644);
    return file < 0 ? -1 : closing(file, ok((int)write(file, text, strlen(text))));
}

static int empty(const char *path) {
    int file = open(path, O_WRONLY);
    return file < 0 ? -1 : closing(file, ok(ftruncate(file, 0)));
}

static int list(const char *path) {
    DIR *directory = opendir(path);
    if (!directory) return -1;
    printf("names");
    for (struct dirent *entry; (entry = readdir(directory));) {
        if (strcmp(entry->d_name, ".") && strcmp(entry->d_name, ".."))
            printf(" %s%s", entry->d_name, entry->d_type == DT_DIR ? "/" : "");
    }
    puts("");
    return closedir(directory);
}

static int describe(int result, const struct stat *status) {
    if (result < 0) return -1;
    if (S_ISDIR(status->st_mode)) puts("directory");
    else if (S_ISLNK(status->st_mode)) puts("link");
    else printf("file %lld\n", (long long)status->st_size);
    return 0;
}

static int same(const char *one, const char *other) {
    struct stat first, second;
    if (stat(one, &first) < 0 || stat(other, &second) < 0) return -1;
    puts(first.st_dev == second.st_dev && first.st_ino == second.st_ino ? "yes" : "no");
    return 0;
}

static int run(const char *verb, const char *first, const char *second) {
    struct stat status;
    char text[256];
    if (!strcmp(verb, "read")) return read_file(first);
    if (!strcmp(verb, "list")) return list(first);
    if (!strcmp(verb, "stat")) return describe(stat(first, &status), &status);
    if (!strcmp(verb, "lstat")) return describe(lstat(first, &status), &status);
    if (!strcmp(verb, "same")) return same(first, second);
    if (!strcmp(verb, "readlink")) return print_text(text, readlink(first, text, sizeof text));
    if (!strcmp(verb, "write")) return write_file(first, O_CREAT | O_TRUNC, second);
    if (!strcmp(verb, "append")) return write_file(first, O_APPEND, second);
    if (!strcmp(verb, "create")) return write_file(first, O_CREAT | O_EXCL, "");
    if (!strcmp(verb, "empty")) return empty(first);
    if (!strcmp(verb, "mkdir")) return ok(mkdir(first, 0755));
    if (!strcmp(verb, "rmdir")) return ok(rmdir(first));
    if (!strcmp(verb, "unlink")) return ok(unlink(first));
    if (!strcmp(verb, "rename")) return ok(rename(first, second));
    if (!strcmp(verb, "link")) return ok(link(first, second));
    if (!strcmp(verb, "symlink")) return ok(symlink(first, second));
    if (!strcmp(verb, "await")) {
        while (stat(first, &status) < 0) usleep(20000);
        return ok(0);
    }
    puts("unknown operation");
    return 0;
}

int main(int count, char **operations) {
    setvbuf(stdout, NULL, _IOLBF, 0);
    for (int index = 1; index < count; index++) {
        const char *verb = strtok(operations[index], " ");
        const char *first = strtok(NULL, " ");
        const char *second = strtok(NULL, " ");
        if (run(verb, first, second) < 0) printf("errno %d\n", errno);
    }
}
