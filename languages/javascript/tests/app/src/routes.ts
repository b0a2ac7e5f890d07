// The routes of the table of behaviours.

import { Hono } from "hono";
import { compress } from "hono/compress";
import { getCookie, getSignedCookie, setSignedCookie } from "hono/cookie";
import { streamSSE } from "hono/streaming";
import { v4 } from "uuid";
import { roundTrips } from "./databases.js";
import { libraries } from "./libraries.js";
import { hashPassword } from "./password.js";
import { platform } from "./platform.js";

export const routes = new Hono<{ Bindings: Record<string, string> }>();

const bytes = (text = ""): Uint8Array<ArrayBuffer> =>
  new TextEncoder().encode(text);
const hex = (buffer: ArrayBuffer): string =>
  Array.from(new Uint8Array(buffer), (byte) =>
    byte.toString(16).padStart(2, "0"),
  ).join("");
const digest = async (buffer: ArrayBuffer): Promise<string> =>
  hex(await crypto.subtle.digest("SHA-256", buffer));
const sleep = (ms: number): Promise<void> =>
  new Promise((resolve) => setTimeout(resolve, ms));
const headersOf = (lines: string[] = []): Headers =>
  new Headers(lines.map((line) => line.split(/:(.*)/, 2) as [string, string]));

const startup = process.env.STARTUP_SETTING ?? "development";

routes.onError((error, c) => c.text(`${error}`, 500));

routes.get("/unhandled", (c) => {
  const fail = async (what: string): Promise<void> => {
    throw new Error(`lost ${what}`);
  };
  class Task extends Promise<void> {
    constructor(run: (resolve: () => void) => void) {
      super(run);
      c.header("x-task", "made");
    }
  }
  c.executionCtx.waitUntil(new Task((resolve) => resolve()));
  void fail("result");
  ["callback"].forEach(fail);
  return c.text("");
});

routes.all("/request/*", async (c) => {
  const body = await c.req.arrayBuffer();
  return c.json({
    method: c.req.method,
    path: c.req.path,
    query: c.req.queries(),
    headers: c.req.header(),
    cookies: getCookie(c),
    host: c.req.header("host"),
    client:
      c.env.CLIENT ??
      c.req.header("dhow-client-addr")?.replace(/^\[|\]?:\d+$/g, ""),
    length: body.byteLength,
    sha256: await digest(body),
  });
});

routes.post("/form", async (c) => {
  const fields: Record<string, string[]> = {};
  const files: object[] = [];
  for (const [field, values] of Object.entries(
    await c.req.parseBody({ all: true }),
  )) {
    for (const value of [values].flat()) {
      if (typeof value === "string")
        fields[field] = [...(fields[field] ?? []), value];
      else
        files.push({
          field,
          name: value.name,
          type: value.type,
          sha256: await digest(await value.arrayBuffer()),
        });
    }
  }
  return c.json({ fields, files });
});

routes.post("/json", (c) =>
  c.req.json().then(
    (value) => Response.json(value),
    () => c.text("invalid", 400),
  ),
);

routes.get("/respond", (c) => {
  const body = new Uint8Array(Number(c.req.query("size") ?? 0));
  for (let index = 0; index < 251; index++) body[index] = index;
  for (let filled = 251; filled < body.length; filled *= 2)
    body.copyWithin(filled, 0, filled);
  return new Response(body.length > 0 ? body : null, {
    status: Number(c.req.query("status") ?? 200),
    headers: headersOf(c.req.queries("header")),
  });
});

routes.get("/redirect", (c) => c.redirect("/t/request", 303));

routes.get("/stream", (c) =>
  streamSSE(c, async (stream) => {
    await stream.writeSSE({ data: "1" });
    await fetch(c.req.query("url") ?? "");
    await stream.writeSSE({ data: "2" });
  }),
);

routes.get("/broken", (c) =>
  c.body(
    new ReadableStream({
      async start(controller) {
        controller.enqueue(bytes("partial"));
        await sleep(50);
        controller.error(new Error("deliberate"));
      },
    }),
  ),
);

routes.get("/error", () => {
  throw new Error("deliberate");
});

routes.get("/gzip", compress(), (c) => c.text("hello ".repeat(1000)));

routes.post("/fetch", async (c) => {
  const { url = "", method, redirect, timeout_ms } = c.req.query();
  const sent = await c.req.arrayBuffer();
  try {
    const response = await fetch(url, {
      method,
      redirect: redirect as RequestRedirect,
      headers: headersOf(c.req.queries("header")),
      body: sent.byteLength > 0 ? new Blob([sent]) : null,
      signal: timeout_ms ? AbortSignal.timeout(Number(timeout_ms)) : null,
    });
    const body = await response.arrayBuffer();
    return c.json({
      status: response.status,
      url: response.url,
      headers: Object.fromEntries(response.headers),
      cookies: response.headers.getSetCookie(),
      sha256: await digest(body),
      text: body.byteLength < 4096 ? new TextDecoder().decode(body) : null,
    });
  } catch (error) {
    return c.json(
      { error: `${error}`, timeout: (error as Error).name === "TimeoutError" },
      502,
    );
  }
});

routes.get("/time", (c) => {
  const { zone, at } = c.req.query();
  const date = new Date(Number(at) * 1000);
  const local =
    zone === "UTC"
      ? date.toISOString().slice(11, 16)
      : date.toLocaleTimeString("en-GB", {
          timeZone: zone,
          timeStyle: "short",
        });
  return c.json({ now: Date.now() / 1000, local });
});

routes.get("/sleep", async (c) => {
  const start = performance.now();
  await sleep(Number(c.req.query("ms")));
  return c.json({ elapsed_ms: performance.now() - start });
});

routes.get("/random", (c) =>
  c.json({
    plain: `${Math.random()}`,
    secure: hex(crypto.getRandomValues(new Uint8Array(16)).buffer),
    uuid: v4(),
  }),
);

routes.get("/settings", (c) =>
  c.json({ value: c.env.SETTING, missing: c.env.MISSING ?? null }),
);

routes.get("/settings/startup", (c) => c.json({ value: startup }));

routes.get("/text", (c) => {
  const { value = "" } = c.req.query();
  return c.json({
    upper: value.toUpperCase(),
    letters: value.match(/\p{L}/gu)?.length,
  });
});

routes.get("/crypto", async (c) => {
  const [password, salt] = [
    bytes(c.req.query("password")),
    bytes(c.req.query("salt")),
  ];
  const { subtle } = crypto;
  const hmac = await subtle.importKey(
    "raw",
    password,
    { name: "HMAC", hash: "SHA-256" },
    false,
    ["sign"],
  );
  const key = await subtle.importKey("raw", password, "PBKDF2", false, [
    "deriveBits",
  ]);
  const derived = await subtle.deriveBits(
    { name: "PBKDF2", hash: "SHA-256", salt, iterations: 1000 },
    key,
    256,
  );
  return c.json({
    hmac: hex(await subtle.sign("HMAC", hmac, salt)),
    pbkdf2: hex(derived),
  });
});

routes.post("/login", async (c) => {
  const { user, password } = await c.req.parseBody<Record<string, string>>();
  if (
    (await hashPassword(password, 100)) !== (await hashPassword("secret", 100))
  )
    return c.body(null, 401);
  await setSignedCookie(c, "user", user, c.env.SECRET_KEY);
  return c.json({});
});

routes.get("/me", async (c) => {
  const user = await getSignedCookie(c, c.env.SECRET_KEY, "user");
  return user ? c.json({ user }) : c.body(null, 401);
});

routes.route("/", roundTrips);

routes.get("/libraries", async (c) => {
  const wrong: Record<string, string> = {};
  for (const [name, observe, expected] of [...platform, ...libraries]) {
    const found = await (async () => observe(c.env))().catch(
      (error) => `${error}`,
    );
    if (JSON.stringify(found) !== JSON.stringify(expected))
      wrong[name] = `${JSON.stringify(found)}`;
  }
  return c.json({ ...wrong, others: true });
});
