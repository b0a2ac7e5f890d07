// The inner loops of PBKDF2 (RFC 8018) and scrypt (RFC 7914), as an extension of CPython for wasm32.
// In Python they take many seconds for one password. `dhow_wasi/hashing.py` has the rest, and allocates the buffers.

#include "../cpython.h"

typedef unsigned int u32;

#define LEFT __builtin_rotateleft32
#define RIGHT __builtin_rotateright32

// FIPS 180-4, sections 5.3.3 and 4.2.2.
static const u32 INITIAL[8] = {
    0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a, 0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19,
};
static const u32 ROUND[64] = {
    0x428a2f98, 0x71374491, 0xb5c0fbcf, 0xe9b5dba5, 0x3956c25b, 0x59f111f1, 0x923f82a4, 0xab1c5ed5,
    0xd807aa98, 0x12835b01, 0x243185be, 0x550c7dc3, 0x72be5d74, 0x80deb1fe, 0x9bdc06a7, 0xc19bf174,
    0xe49b69c1, 0xefbe4786, 0x0fc19dc6, 0x240ca1cc, 0x2de92c6f, 0x4a7484aa, 0x5cb0a9dc, 0x76f988da,
    0x983e5152, 0xa831c66d, 0xb00327c8, 0xbf597fc7, 0xc6e00bf3, 0xd5a79147, 0x06ca6351, 0x14292967,
    0x27b70a85, 0x2e1b2138, 0x4d2c6dfc, 0x53380d13, 0x650a7354, 0x766a0abb, 0x81c2c92e, 0x92722c85,
    0xa2bfe8a1, 0xa81a664b, 0xc24b8b70, 0xc76c51a3, 0xd192e819, 0xd6990624, 0xf40e3585, 0x106aa070,
    0x19a4c116, 0x1e376c08, 0x2748774c, 0x34b0bcb5, 0x391c0cb3, 0x4ed8aa4a, 0x5b9cca4f, 0x682e6ff3,
    0x748f82ee, 0x78a5636f, 0x84c87814, 0x8cc70208, 0x90befffa, 0xa4506ceb, 0xbef9a3f7, 0xc67178f2,
};

// SHA-256's compression function. `out` may be `block`.
static void compress(const u32 state[8], const u32 block[16], u32 out[8]) {
    u32 w[16], v[8];
    for (int i = 0; i < 16; i++) w[i] = block[i];
    for (int i = 0; i < 8; i++) v[i] = state[i];
    for (int base = 0; base < 64; base += 16) {
#pragma clang loop unroll(full)
        for (int i = 0; i < 16; i++) {
            u32 a = v[0], e = v[4], x = w[(i + 1) % 16], y = w[(i + 14) % 16];
            u32 t = v[7] + (RIGHT(e, 6) ^ RIGHT(e, 11) ^ RIGHT(e, 25)) + ((e & v[5]) ^ (~e & v[6]));
            t += ROUND[base + i] + w[i];
            u32 u = (RIGHT(a, 2) ^ RIGHT(a, 13) ^ RIGHT(a, 22)) + ((a & v[1]) ^ (a & v[2]) ^ (v[1] & v[2]));
            v[7] = v[6], v[6] = v[5], v[5] = e, v[4] = v[3] + t;
            v[3] = v[2], v[2] = v[1], v[1] = a, v[0] = t + u;
            w[i] += (RIGHT(x, 7) ^ RIGHT(x, 18) ^ (x >> 3)) + w[(i + 9) % 16];
            w[i] += RIGHT(y, 17) ^ RIGHT(y, 19) ^ (y >> 10);
        }
    }
    for (int i = 0; i < 8; i++) out[i] = state[i] + v[i];
}

static void absorb_key(const u32 key[16], u32 pad, u32 state[8]) {
    u32 block[16];
    for (int i = 0; i < 16; i++) block[i] = __builtin_bswap32(key[i]) ^ pad;
    compress(INITIAL, block, state);
}

// iterate_sha256(key, block, iterations): turns the first HMAC of a PBKDF2 block (32 bytes) into the whole block.
// The key is padded to 64 bytes.
static object *iterate_sha256(object *self, object *args) {
    (void)self;
    object *key, *block;
    int iterations;
    if (!PyArg_ParseTuple(args, "YYi", &key, &block, &iterations)) return 0;
    u32 *result = PyByteArray_AsString(block), inner[8], outer[8], sum[8];
    absorb_key(PyByteArray_AsString(key), 0x36363636, inner);
    absorb_key(PyByteArray_AsString(key), 0x5c5c5c5c, outer);
    // Both hashes of each HMAC cover the key and one digest, so their padding is the same.
    u32 message[16] = {[8] = 0x80000000, [15] = (64 + 32) * 8};
    for (int i = 0; i < 8; i++) sum[i] = message[i] = __builtin_bswap32(result[i]);
    while (--iterations > 0) {
        compress(inner, message, message);
        compress(outer, message, message);
        for (int i = 0; i < 8; i++) sum[i] ^= message[i];
    }
    for (int i = 0; i < 8; i++) result[i] = __builtin_bswap32(sum[i]);
    return Py_BuildValue("");
}

static inline void quarter_round(u32 x[16], int a, int b, int c, int d) {
    x[b] ^= LEFT(x[a] + x[d], 7);
    x[c] ^= LEFT(x[b] + x[a], 9);
    x[d] ^= LEFT(x[c] + x[b], 13);
    x[a] ^= LEFT(x[d] + x[c], 18);
}

// scryptBlockMix, with Salsa20/8.
static void block_mix(const u32 *in, u32 *out, u32 r) {
    const u32 *previous = in + 32 * r - 16;
    for (u32 part = 0; part < 2 * r; part++) {
        u32 x[16], *next = out + 16 * (part / 2 + part % 2 * r);
        for (int i = 0; i < 16; i++) x[i] = next[i] = previous[i] ^ in[16 * part + i];
        for (int round = 0; round < 8; round += 2) {
            quarter_round(x, 0, 4, 8, 12), quarter_round(x, 5, 9, 13, 1);
            quarter_round(x, 10, 14, 2, 6), quarter_round(x, 15, 3, 7, 11);
            quarter_round(x, 0, 1, 2, 3), quarter_round(x, 5, 6, 7, 4);
            quarter_round(x, 10, 11, 8, 9), quarter_round(x, 15, 12, 13, 14);
        }
        for (int i = 0; i < 16; i++) next[i] += x[i];
        previous = next;
    }
}

// ro_mix(memory, n, r): scryptROMix in n + 2 blocks of 128 * r bytes. The input is block 0, and the output block n.
static object *ro_mix(object *self, object *args) {
    (void)self;
    object *memory;
    u32 n, r;
    if (!PyArg_ParseTuple(args, "YII", &memory, &n, &r)) return 0;
    u32 words = 32 * r, *table = PyByteArray_AsString(memory), *x = table + n * words, *mixed = x + words;
    for (u32 *block = table; block < x; block += words) block_mix(block, block + words, r);
    for (u32 step = 0; step < n; step++) {
        const u32 *chosen = table + (x[words - 16] & (n - 1)) * words;
        for (u32 i = 0; i < words; i++) mixed[i] = x[i] ^ chosen[i];
        block_mix(mixed, x, r);
    }
    return Py_BuildValue("");
}

static struct method methods[] = {
    {"iterate_sha256", iterate_sha256, METH_VARARGS, 0},
    {"ro_mix", ro_mix, METH_VARARGS, 0},
    {0},
};
static struct module module = {.references = 1, .name = "_kdf", .methods = methods};

__attribute__((visibility("default"))) object *PyInit__kdf(void) { return PyModuleDef_Init(&module); }
