// URLs, bytes, compression, locales and the web's globals.

const assert = require("node:assert/strict");
const childProcess = require("node:child_process");
const { once } = require("node:events");
const http = require("node:http");
const { monitorEventLoopDelay } = require("node:perf_hooks");
const { text } = require("node:stream/consumers");
const url = require("node:url");
const { promisify } = require("node:util");
const v8 = require("node:v8");
const zlib = require("node:zlib");

const gzip = zlib.gzipSync("abc");
const gunzip = (...parts) => text(zlib.Gunzip().end(Buffer.concat(parts)));
const date = new Date("2024-07-04T15:06:07Z");
const spaced = (it) => it.replace(/\s/g, " ");
const sorted = (words) =>
  words
    .split(" ")
    .sort((a, b) => a.localeCompare(b))
    .join(" ");
const missing = (method, ...rest) => childProcess[method]("/missing", ...rest);

process.env.TZ = "Europe/Berlin";

/** Each has its result, or the code of its error. */
const CASES = [
  [() => url.parse("http://good.example\\@evil.example/").host, "good.example"],
  [() => url.parse('http://a.example"b.example/').host, "a.example"],
  [() => url.parse("http://0x7f.1/").host, "0x7f.1"],
  [
    () => url.parse("http://a.example*.\tb.example/").host,
    "a.example*.b.example",
  ],
  [() => url.urlToHttpOptions(new URL("http://u:%40@a")).auth, "u:@"],
  [
    () =>
      url.urlToHttpOptions(
        Object.assign(new URL("http://a"), { method: "PUT" }),
      ).method,
    "PUT",
  ],
  [() => new URL("a"), "ERR_INVALID_URL"],
  [() => new URL("http://a/?#").search, ""],
  [() => `${new URLSearchParams("a=%ff%00")}`, "a=%EF%BF%BD%00"],

  [() => Buffer.from("w6 k\n-_w", "base64").toString("hex"), "c3a93eff"],
  [() => Buffer.from("aéb", "latin1").latin1Slice(1, 2), "é"],
  [() => Buffer.from("abab").lastIndexOf("ab", "latin1"), 2],
  [() => Buffer.from("003fc00000", "hex").readFloatBE(1), 1.5],
  [() => Buffer.from("abab").indexOf("ab", 1), 2],

  [() => gunzip(gzip, gzip), "abcabc"],
  [() => gunzip(gzip.subarray(0, -1)), "Z_BUF_ERROR"],
  [() => gunzip(gzip.subarray(0, -8), Buffer.alloc(8)), "Z_DATA_ERROR"],
  [() => gunzip(Buffer.from("not compressed")), "Z_DATA_ERROR"],
  [() => zlib.unzipSync(gzip, { maxOutputLength: 2 }), "ERR_BUFFER_TOO_LARGE"],
  [
    () =>
      `${zlib.inflateSync(zlib.deflateSync("a", { dictionary: gzip }), { dictionary: gzip })}`,
    "a",
  ],
  [() => `${zlib.brotliDecompressSync(zlib.brotliCompressSync("abc"))}`, "abc"],
  [
    () =>
      zlib.brotliDecompressSync(zlib.brotliCompressSync("abc").subarray(0, -1)),
    "Z_BUF_ERROR",
  ],
  [
    () =>
      text(
        new Blob([gzip]).stream().pipeThrough(new DecompressionStream("gzip")),
      ),
    "abc",
  ],

  [() => date.getHours(), 17],
  [
    () => new Date(2024, 2, 31, 2, 30).toISOString(),
    "2024-03-31T01:30:00.000Z",
  ],
  [
    () => new Date(2024, 9, 27, 2, 30).toISOString(),
    "2024-10-27T00:30:00.000Z",
  ],
  [() => spaced(date.toLocaleString("en-US")), "7/4/2024, 5:06:07 PM"],
  [
    () =>
      spaced(
        date.toLocaleString("en", {
          dateStyle: "long",
          timeStyle: "long",
          timeZone: "America/New_York",
        }),
      ),
    "July 4, 2024 at 11:06:07 AM EDT",
  ],
  [() => (1234567.891).toLocaleString("en-US"), "1,234,567.891"],
  [
    () =>
      Intl.NumberFormat("en", { style: "currency", currency: "EUR" }).format(
        -1.005,
      ),
    "-€1.01",
  ],
  [
    () =>
      ["z", "Éa", "a10", "B", "a9", "b"]
        .sort(Intl.Collator("en", { numeric: true }).compare)
        .join(),
    "a9,a10,b,B,Éa,z",
  ],
  [() => "a".localeCompare("B"), -1],
  [() => sorted("さ カ あ が 山 かあ z"), "z あ カ が かあ さ 山"],
  [() => sorted("ב ت ა א ب 한 ա த"), "ა ա א ב ب ت த 한"],
  [() => sorted("😁 a 😀"), "😀 😁 a"],

  [() => missing("spawnSync").error.code, "ENOENT"],
  [() => missing("execFileSync"), "ENOENT"],
  [() => promisify(childProcess.execFile)("/missing"), "ENOENT"],
  [
    () =>
      new Promise((done) =>
        missing("execFile", (error, output) => done([error.message, output])),
      ),
    ["spawn /missing ENOENT", ""],
  ],
  [
    async () => {
      const child = missing("spawn");
      const seen = [child.pid];
      child.on("error", ({ code }) => seen.push(code)).on("exit", assert.fail);
      child.stdout.on("data", assert.fail);
      return [await new Promise((done) => child.on("close", done)), ...seen];
    },
    [-2, undefined, "ENOENT"],
  ],
  [
    () =>
      new Intl.RelativeTimeFormat("en", { numeric: "auto" }).format(0, "year"),
    "this year",
  ],

  [() => structuredClone(new TypeError()).name, "TypeError"],
  [
    () => {
      class Tagged extends Map {
        get [Symbol.toStringTag]() {
          return "Tagged";
        }
      }
      return structuredClone(new Tagged([[1, 2]])).get(1);
    },
    2,
  ],
  [() => structuredClone([].values()), 25],
  [
    () => Object.keys(structuredClone(JSON.parse('{"__proto__":{}}'))),
    ["__proto__"],
  ],
  [
    () => {
      const bytes = Buffer.alloc(4, 7);
      const value = {
        views: [bytes, new DataView(bytes.buffer, 1)],
        map: new Map(),
      };
      const { views, map } = structuredClone(value.map.set(1, value).get(1));
      return [
        views[0].buffer === views[1].buffer,
        views[1].getInt8(2),
        map.get(1).map === map,
      ];
    },
    [true, 7, true],
  ],
  [
    () => structuredClone(new Error("", { cause: [new Date(1)] })).cause,
    [new Date(1)],
  ],
  [() => structuredClone({ a() {} }), 25],
  [
    () => {
      const { buffer } = Uint8Array.of(1);
      return [
        structuredClone(buffer, { transfer: [buffer] }).byteLength,
        buffer.byteLength,
      ];
    },
    [1, 0],
  ],
  [() => v8.getHeapStatistics().used_heap_size > 0, true],
  [() => monitorEventLoopDelay().enable(), true],
  [() => new TextEncoder().encode("\ud800").length, 3],
  [() => AbortSignal.abort() instanceof EventTarget, true],
  [() => require("node:http2").constants.HTTP_STATUS_NOT_FOUND, 404],
  [() => require("node:util").getSystemErrorName(-2), "ENOENT"],
  [sendDatagram, "a"],
  [receiveLate, ["early"]],
  [() => typeof XMLHttpRequest, "undefined"],
];

async function receiveLate() {
  const { port1, port2 } = new MessageChannel();
  port1.postMessage("early");
  await new Promise(setImmediate);
  return once(port2, "message").finally(() => port1.close());
}

async function sendDatagram() {
  const socket = require("node:dgram").createSocket("udp4");
  await once(socket.bind(0, "127.0.0.1"), "listening");
  socket.send("a", socket.address().port, "127.0.0.1");
  const [message] = await once(socket, "message");
  socket.close();
  return `${message}`;
}

async function checkFetch() {
  const server = http.createServer(async (request, response) => {
    const body = await text(request);
    if (request.url === "/moved")
      response.writeHead(307, { location: "/" }).end();
    else if (request.url === "/cut")
      response.write("a", () => response.destroy());
    else if (request.url === "/")
      response
        .writeHead(200, {
          "content-encoding": "gzip",
          "content-type": request.headers["content-type"],
          "set-cookie": ["a=1", "b=2"],
        })
        .end(zlib.gzipSync(body));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const origin = `http://127.0.0.1:${server.address().port}`;
  const body = new FormData();
  body.set("file", new Blob(["é"]), "a.txt");
  const response = await fetch(`${origin}/moved`, {
    method: "POST",
    body: await new Response(body).blob(),
  });
  assert.deepEqual(response.headers.getSetCookie(), ["a=1", "b=2"]);
  assert.equal(await (await response.formData()).get("file").text(), "é");
  assert(response.bodyUsed);
  await assert.rejects(
    fetch(`${origin}/cut`).then((it) => it.text()),
    TypeError,
  );
  const controller = new AbortController();
  server.once("request", (request) =>
    request.once("end", () => controller.abort()),
  );
  await assert.rejects(fetch(new Request(`${origin}/silent`, controller)), {
    name: "AbortError",
  });
  server.close().closeAllConnections();
}

async function main() {
  for (const [run, expected] of CASES) {
    const result = await Promise.resolve()
      .then(run)
      .catch((error) => error.code ?? error);
    assert.deepEqual([`${run}`, result], [`${run}`, expected]);
  }
  await checkFetch();
  console.log("ok");
}

main();
