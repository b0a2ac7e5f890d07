// Cases for the globals that the adapter implements. Node.js runs them too, which verifies the expected values.

export type Case = [
  name: string,
  observe: (env: Record<string, string>) => unknown,
  expected: unknown,
];

const post = (body: BodyInit): Request =>
  new Request("http://a/b/../c", { method: "post", body });
const errors = (...calls: (() => unknown)[]): Promise<string[]> =>
  Promise.all(
    calls.map((call) =>
      (async () => call())().then(
        () => "none",
        (error) => error.name,
      ),
    ),
  );

/** An algorithm that makes the garbage collector run while Web Crypto reads its name. */
const collecting = (name: string): Algorithm => ({
  get name() {
    const garbage: unknown[] = [];
    for (let index = 0; index < 100_000; index++)
      garbage[0] = [index, index, index, index, index, index];
    return name;
  },
});

export const platform: Case[] = [
  [
    "cryptography during a garbage collection",
    async () => {
      const { subtle } = crypto;
      const data = () => Uint8Array.of(1, 2, 3);
      const key = await subtle.importKey(
        "raw",
        data(),
        { name: "HMAC", hash: "SHA-256" },
        false,
        ["sign", "verify"],
      );
      const signature = await subtle.sign(collecting("HMAC"), key, data());
      const digest = await subtle.digest(collecting("SHA-1"), data());
      return [
        await subtle.verify("HMAC", key, signature, data()),
        await subtle.verify(collecting("HMAC"), key, signature, data()),
        new DataView(digest).getUint32(0),
      ];
    },
    [true, true, 0x70378071],
  ],
  [
    "headers",
    () =>
      [
        ...new Headers([
          ["B", " 1 "],
          ["b", "é"],
          ["Set-Cookie", "x"],
          ["set-cookie", "y"],
          ["a", ""],
        ]),
      ].join("|"),
    "a,|b,1, é|set-cookie,x|set-cookie,y",
  ],
  [
    "invalid messages",
    () =>
      errors(
        () => new Headers({ "a b": "c" }),
        () => new Headers({ a: "b\r\nc: d" }),
        () => new Headers({ a: "ż" }),
        () => new Request("/relative"),
        () => new Request("http://a", { body: "b" }),
        () => new Response("a", { status: 204 }),
        () =>
          new Response("--b\r\n", {
            headers: { "content-type": "multipart/form-data; boundary=b" },
          }).formData(),
        () => new Response("a", { status: 99 }),
        () => fetch("http://127.0.0.1/", { signal: AbortSignal.abort() }),
      ),
    [...Array(7).fill("TypeError"), "RangeError", "AbortError"],
  ],
  [
    "copies",
    async () => {
      const first = post(new URLSearchParams({ a: "é" }));
      const clone = first.clone();
      clone.headers.set("a", "b");
      const moved = new Request(first);
      return [
        moved.url,
        moved.method,
        moved.headers.has("a"),
        await moved.text(),
        await clone.text(),
        await errors(() => moved.text()),
      ];
    },
    ["http://a/c", "POST", false, "a=%C3%A9", "a=%C3%A9", ["TypeError"]],
  ],
  [
    "streams",
    async () => {
      const response = new Response(new Blob(["a", "b"]).stream());
      const clone = response.clone();
      let length = 0;
      for await (const chunk of response.body ?? []) length += chunk.length;
      return [length, response.bodyUsed, clone.bodyUsed, await clone.text()];
    },
    [2, true, false, "ab"],
  ],
  [
    "decompression",
    async () => {
      const text = Array.from({ length: 5000 }, (_, n) => n).join();
      const through = (
        data: BodyInit,
        pair: GenericTransformStream,
      ): Response => new Response(new Response(data).body?.pipeThrough(pair));
      const seen = [];
      for (const format of ["gzip", "deflate", "deflate-raw"] as const) {
        const packed = through(text, new CompressionStream(format));
        const whole = new Uint8Array(await packed.arrayBuffer());
        const cut = [8, 999, -12, -4, -1].map((end) => whole.slice(0, end));
        const changed = whole.slice();
        changed[format === "deflate-raw" ? 1 : whole.length - 1] ^= 0xff;
        for (const data of [whole, changed, ...cut]) {
          const found = through(data, new DecompressionStream(format)).text();
          seen.push(
            await found.then(
              (it) => it === text,
              () => "error",
            ),
          );
        }
      }
      return seen;
    },
    Array(3)
      .fill([true, ...Array(6).fill("error")])
      .flat(),
  ],
  [
    "form",
    async () => {
      const sent = new FormData();
      sent.append('a"; é', "1\n2");
      sent.append(
        "f",
        new Blob([Uint8Array.of(9, 0, 128, 255).subarray(1)]),
        "x;y",
      );
      const form = await post(sent).formData();
      const file = form.get("f") as File;
      return [
        form.get('a"; é'),
        file.name,
        ...new Uint8Array(await file.arrayBuffer()),
      ];
    },
    ["1\r\n2", "x;y", 0, 128, 255],
  ],
  [
    "timers",
    () =>
      new Promise((resolve) => {
        const seen: string[] = [];
        clearTimeout(setTimeout(() => seen.push("cleared"), 1));
        setTimeout(
          (word: string) => Promise.resolve().then(() => seen.push(word)),
          1,
          "once",
        );
        const id = setInterval(() => {
          if (seen.push("again") < 3) return;
          clearInterval(id);
          resolve(seen);
        }, 1);
      }),
    ["once", "again", "again"],
  ],
  [
    "signals",
    async () => {
      const controller = new AbortController();
      const signal = AbortSignal.any([controller.signal]);
      const [target, seen] = [new EventTarget(), [] as string[]];
      target.addEventListener("a", (event) => seen.push(event.type), {
        signal,
      });
      signal.onabort = (event) => seen.push(event.type);
      target.dispatchEvent(new Event("a"));
      controller.abort();
      target.dispatchEvent(new Event("a"));
      return [...seen, ...(await errors(() => signal.throwIfAborted()))];
    },
    ["a", "abort", "AbortError"],
  ],
  [
    "Unicode properties",
    () =>
      [
        /\P{ASCII}/gu,
        /[^\p{Lu}\d_-]/gu,
        /[\P{L}a]/gu,
        /\\p|\p{Script=Greek}/gu,
        /\p{Lu}/giu,
      ].map((pattern) => "aÉ1-λ😀\\p".match(pattern)?.join("")),
    ["Éλ😀", "aλ😀\\p", "a1-😀\\", "λ\\p", "aÉλp"],
  ],
  [
    "normalization",
    () =>
      ["NFD", "NFC", "NFKC"].map((form) =>
        "\u00e2\u0323 \ufb01 \ud55c".normalize(form),
      ),
    [
      "a\u0323\u0302 \ufb01 \u1112\u1161\u11ab",
      "\u1ead \ufb01 \ud55c",
      "\u1ead fi \ud55c",
    ],
  ],
  [
    "NODE_ENV is not frozen",
    (env) => process.env.NODE_ENV === env.NODE_ENV,
    true,
  ],
  [
    "collation",
    () =>
      ["B", "a-", "ab", "A", "a", "a_", "10", "9", "~"]
        .sort((a, b) => a.localeCompare(b))
        .join(" "),
    "~ 10 9 a A a_ a- ab B",
  ],
];
