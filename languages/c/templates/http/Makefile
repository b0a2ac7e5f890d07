# The WASI SDK: https://github.com/WebAssembly/wasi-sdk/releases
WASI_SDK_PATH ?= /opt/wasi-sdk
WASI_CC ?= $(WASI_SDK_PATH)/bin/clang
CFLAGS ?= -O2
REQUIRED_FLAGS = -std=gnu23 -Wall -Wextra -Werror

app.wasm: $(wildcard src/*.c src/*.h) Makefile
	@command -v "$(WASI_CC)" >/dev/null || { echo "$(WASI_CC) not found: install the WASI SDK and set WASI_SDK_PATH" >&2; exit 1; }
	"$(WASI_CC)" --target=wasm32-wasip2 $(REQUIRED_FLAGS) $(CFLAGS) $(filter %.c,$^) -o $@

# Tests run on this machine, with its own compiler.
test:
	$(CC) $(REQUIRED_FLAGS) $(CFLAGS) -Isrc app_test.c $(filter-out src/main.c,$(wildcard src/*.c)) -o app_test
	./app_test

.PHONY: test
